import { Network } from "lucide-preact";
import { useInSwarm, useView } from "../../api";
import type { NetworkRow } from "../../api/generated";
import { Badge, Card, type Column, EmptyState, Name, Page, Table, useQueryParam, View } from "../../components";
import { NodeSelect } from "../nodes/NodeSelect";
import { CREATED, NAME, STACK, serviceItem, Users } from "./cells";

function Driver({ driver, internal, attachable, configFrom }: NetworkRow) {
  return (
    <span class="row">
      <Name value={driver} />
      {internal && <Badge title="Containers have no external access through this network">Internal</Badge>}
      {attachable && <Badge title="Standalone containers can join this network">Attachable</Badge>}
      {configFrom && (
        <Badge title="The node's config-only network of this name has the subnets and options">
          Config from <Name value={configFrom} />
        </Badge>
      )}
    </span>
  );
}

function Members({ services, containers }: NetworkRow) {
  const items = containers.map(({ name, node }) => ({
    value: name,
    href: `/containers?${new URLSearchParams({ node, q: name })}`,
  }));
  return <Users items={[...services.map(serviceItem), ...items]} />;
}

const COLUMNS: Column<NetworkRow>[] = [
  NAME,
  { id: "driver", header: "Driver", cell: (network) => <Driver {...network} />, sort: (network) => network.driver },
  {
    id: "subnets",
    header: "Subnets",
    cell: ({ subnets }) =>
      subnets.length > 0 &&
      subnets.map((subnet) => (
        <div key={subnet}>
          <Name value={subnet} mono />
        </div>
      )),
    sort: ({ subnets }) => subnets[0],
  },
  STACK,
  { id: "users", header: "Used by", cell: (network) => <Members {...network} /> },
  CREATED,
];

const TABLE = {
  columns: COLUMNS,
  defaultSort: "name",
  pageSize: 20,
  rowKey: ({ id }: NetworkRow) => id,
  search: ({ id, name, driver, subnets, services, containers }: NetworkRow) =>
    [id, name, driver, ...subnets, ...services, ...containers.map((container) => container.name)].join(" "),
};

export function NetworksPage() {
  const inSwarm = useInSwarm();
  const [node] = useQueryParam("node");
  const cluster = useView({ view: "networks" });
  const local = useView({ view: "localNetworks", node });
  return (
    <Page title="Networks" description="Which services and containers can reach each other.">
      {inSwarm && (
        <Card title="Cluster networks" description="Available to the tasks on all nodes." flush>
          <View result={cluster} what="cluster networks">
            {(rows) => (
              <Table
                label="Cluster networks"
                rows={rows}
                {...TABLE}
                empty={
                  <EmptyState
                    icon={Network}
                    title="No cluster networks"
                    command="orca network create --driver overlay backend"
                  >
                    Deploying a stack also creates its networks.
                  </EmptyState>
                }
              />
            )}
          </View>
        </Card>
      )}
      <Card
        title="Local networks"
        description="The networks of one node, with their running containers."
        actions={<NodeSelect />}
        flush
      >
        <View result={local} what="networks">
          {(rows) => <Table id="local" label="Local networks" rows={rows} {...TABLE} />}
        </View>
      </Card>
    </Page>
  );
}
