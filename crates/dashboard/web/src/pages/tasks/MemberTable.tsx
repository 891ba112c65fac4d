import type { MemberRow } from "../../api/generated";
import { type Column, capitalize, Name, paths, Table } from "../../components";

/** Lists the sidecars and init steps of a task. Each links to its container, which has its logs and a shell. */
export function MemberTable({ members, node }: { members: MemberRow[]; node: string | null }) {
  const link = ({ name, container }: MemberRow) =>
    node && container ? <Name value={name} href={paths.container(node, container)} /> : <Name value={name} />;
  const columns: Column<MemberRow>[] = [
    { id: "name", header: "Name", cell: link },
    { id: "role", header: "Role", cell: (member) => capitalize(member.role) },
    { id: "state", header: "State", cell: (member) => capitalize(member.state) },
    { id: "image", header: "Image", cell: (member) => <Name value={member.image} mono />, secondary: true },
    { id: "restarts", header: "Restarts", cell: (member) => member.restarts, secondary: true },
  ];
  return <Table label="Members" rows={members} rowKey={(member) => member.name} columns={columns} />;
}
