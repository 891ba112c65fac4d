import type { ContainerDetail } from "../../api/generated";
import {
  Badge,
  Callout,
  Card,
  type Column,
  Facts,
  Grid,
  Id,
  Labels,
  Name,
  paths,
  safeText,
  shortImage,
  Table,
  Time,
} from "../../components";
import { UsageCharts } from "../charts";

const MOUNT_COLUMNS: Column<ContainerDetail["mounts"][number]>[] = [
  { id: "target", header: "Path", cell: (mount) => <Name value={mount.target} mono /> },
  { id: "kind", header: "Type", cell: (mount) => safeText(mount.kind) },
  { id: "source", header: "Source", cell: (mount) => <Name value={mount.source} mono /> },
  { id: "access", header: "Access", cell: (mount) => (mount.readOnly ? "Read-only" : "Read and write") },
];

const lines = (values: string[]) =>
  values.length > 0
    ? values.map((value) => (
        <div key={value} class="mono">
          {safeText(value)}
        </div>
      ))
    : null;

export function ContainerOverview({ container }: { container: ContainerDetail }) {
  const { id, node, service, task, state } = container;
  return (
    <>
      {container.error && (
        <Callout tone="danger" title="The container failed to start">
          {container.error}
        </Callout>
      )}
      {container.oomKilled && <Callout tone="danger" title="The container ran out of memory and was killed" />}
      {state === "running" && container.healthCheck === "unhealthy" && (
        <Callout tone="danger" title="The health check is failing">
          {container.healthOutput}
        </Callout>
      )}
      <Grid>
        <Card title="Details">
          <Facts
            items={[
              ["ID", <Id key="id" value={id} />],
              ["Node", <Name key="node" value={node.name} href={paths.node(node.id)} />],
              !!service && ["Service", <Name key="service" value={service} href={paths.service(service)} />],
              [
                "Task",
                task ? <Id key="task" value={task} href={paths.task(task)} /> : <Badge key="task">Standalone</Badge>,
              ],
              ["Created", <Time key="created" value={container.createdAt} />],
              ["Started", <Time key="started" value={container.startedAt} />],
              state === "exited" && ["Exited", <Time key="exited" value={container.finishedAt} />],
              ["Restarts", String(container.restarts)],
            ]}
          />
        </Card>
        <Card title="Configuration">
          <Facts
            items={[
              ["Image", lines([shortImage(container.image)])],
              ["Command", lines([container.command])],
              ["User", safeText(container.user ?? "")],
              ["Ports", lines(container.ports)],
              ["Networks", lines(container.networks.map(({ name, addresses }) => [name, ...addresses].join(" ")))],
              ["Variables", safeText(container.variables.join(", "))],
            ]}
          />
        </Card>
      </Grid>
      {state !== "created" && <UsageCharts source={{ kind: "container", id, node: node.id }} />}
      {container.mounts.length > 0 && (
        <Card title="Mounts" flush>
          <Table label="Mounts" rows={container.mounts} rowKey={(mount) => mount.target} columns={MOUNT_COLUMNS} />
        </Card>
      )}
      {Object.keys(container.labels).length > 0 && (
        <Card title="Labels">
          <Labels labels={container.labels} />
        </Card>
      )}
    </>
  );
}
