import { Box } from "lucide-preact";
import { useRef } from "preact/hooks";
import { useView } from "../../api";
import type { ContainerRow } from "../../api/generated";
import {
  Badge,
  Callout,
  type Column,
  capitalize,
  EmptyState,
  HealthBadge,
  Name,
  Page,
  paths,
  Select,
  shortImage,
  Table,
  Time,
  useQueryParam,
  View,
} from "../../components";

const COLUMNS: Column<ContainerRow>[] = [
  {
    id: "name",
    header: "Name",
    sort: (row) => row.name,
    cell: (row) => <Name value={row.name} href={paths.container(row.node.id, row.id)} />,
  },
  {
    id: "state",
    header: "State",
    sort: (row) => `${row.state === "running" ? 0 : 1} ${row.state} ${row.name}`,
    cell: (row) => <HealthBadge health={row.health} label={row.status} />,
  },
  {
    id: "node",
    header: "Node",
    sort: (row) => row.node.name,
    cell: (row) => <Name value={row.node.name} href={paths.node(row.node.id)} />,
  },
  {
    id: "service",
    header: "Service",
    sort: (row) => row.service,
    cell: (row) =>
      row.service ? (
        <Name value={row.service} href={paths.service(row.service)} />
      ) : (
        <Badge>{row.task ? "Task" : "Standalone"}</Badge>
      ),
  },
  {
    id: "image",
    header: "Image",
    secondary: true,
    sort: (row) => row.image,
    cell: (row) => <Name value={shortImage(row.image)} mono />,
  },
  {
    id: "created",
    header: "Created",
    secondary: true,
    sort: (row) => row.createdAt,
    cell: (row) => <Time value={row.createdAt} />,
  },
];

export function ContainersPage() {
  const [node, setNode] = useQueryParam("node");
  const result = useView({ view: "containers", node: node || null });
  // The list of nodes is kept while another node loads, so that the control keeps the focus.
  const last = useRef(result.data);
  last.current = result.data ?? last.current;
  const { nodes = [], canListAll } = last.current ?? {};
  const options = nodes.map(({ id, name }) => ({ value: id, label: name }));
  if (canListAll) options.unshift({ value: "", label: "All nodes" });
  return (
    <Page
      title="Containers"
      description="The containers of services and projects, and those started by hand."
      actions={
        nodes.length > 1 && (
          <Select label="Node" value={result.data?.selected ?? node} options={options} onChange={setNode} />
        )
      }
    >
      <View result={result} what="containers">
        {({ containers, missing }) => (
          <>
            {missing.map(({ node, reason }) => (
              <Callout key={node} tone="warn" title={`The containers of ${node} are not listed`}>
                {capitalize(reason)}
              </Callout>
            ))}
            <Table
              label="Containers"
              rows={containers}
              rowKey={(row) => row.node.id + row.id}
              columns={COLUMNS}
              defaultSort="state"
              search={(row) => `${row.name} ${row.id} ${row.image} ${row.node.name} ${row.ports.join(" ")}`}
              filters={[
                { id: "state", label: "State", value: (row) => row.state },
                { id: "kind", label: "Kind", value: (row) => (row.task ? "task" : "standalone") },
              ]}
              empty={
                <EmptyState icon={Box} title="No containers" command="orca run -d nginx">
                  Standalone containers and those of services appear here.
                </EmptyState>
              }
            />
          </>
        )}
      </View>
    </Page>
  );
}
