import { useView } from "../../api";
import type { NodeRow, Reserved } from "../../api/generated";
import {
  Badge,
  type Column,
  formatBytes,
  formatCpus,
  formatPercent,
  Meter,
  Name,
  Page,
  paths,
  Table,
  View,
} from "../../components";
import { urgency } from "../services/cells";
import { NodeRole, NodeStatus } from "./NodeStatus";

const share = ({ reserved, total }: Reserved) => (total > 0 ? reserved / total : 0);

function reservedColumn(id: "cpu" | "memory", header: string, format: (value: number) => string): Column<NodeRow> {
  const cell = ({ [id]: amount }: NodeRow) => (
    <Meter
      label={header}
      value={amount.reserved}
      max={amount.total}
      text={`${formatPercent(share(amount))} of ${format(amount.total)}`}
    />
  );
  return { id, header, cell, sort: (node) => share(node[id]) };
}

const COLUMNS: Column<NodeRow>[] = [
  {
    id: "name",
    header: "Node",
    sort: (node) => node.name,
    cell: (node) => (
      <span class="row">
        <Name value={node.name} href={paths.node(node.id)} />
        {node.local && <Badge title="The dashboard is connected to this node">This node</Badge>}
      </span>
    ),
  },
  { id: "state", header: "State", cell: (node) => <NodeStatus node={node} />, sort: urgency },
  { id: "role", header: "Role", cell: (node) => <NodeRole node={node} />, sort: (node) => node.role },
  { id: "tasks", header: "Tasks", cell: (node) => node.tasks, sort: (node) => node.tasks, align: "right" },
  reservedColumn("cpu", "CPU reserved", formatCpus),
  reservedColumn("memory", "Memory reserved", formatBytes),
  {
    id: "address",
    header: "Address",
    cell: (node) => node.address && <Name value={node.address} mono />,
    secondary: true,
  },
  {
    id: "version",
    header: "Version",
    cell: (node) => <Name value={node.version} />,
    sort: (node) => node.version,
    secondary: true,
  },
];

function searchText(node: NodeRow): string {
  const labels = Object.entries(node.labels).map(([key, value]) => `${key}=${value}`);
  return [node.name, node.id, node.address, ...labels].join(" ");
}

export function NodesPage() {
  const nodes = useView({ view: "nodes" });
  return (
    <Page title="Nodes" description="The machines that run your tasks. Filter by name, address or label.">
      <View result={nodes} what="nodes">
        {(rows) => (
          <Table
            label="Nodes"
            rows={rows}
            rowKey={(node) => node.id}
            columns={COLUMNS}
            defaultSort="name"
            search={searchText}
            filters={[
              { id: "state", label: "State", value: (node) => node.state },
              { id: "role", label: "Role", value: (node) => node.role },
              { id: "availability", label: "Availability", value: (node) => node.availability },
            ]}
          />
        )}
      </View>
    </Page>
  );
}
