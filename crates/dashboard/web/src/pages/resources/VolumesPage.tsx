import { HardDrive } from "lucide-preact";
import { useInSwarm, useView } from "../../api";
import type { CopyRow, LocalVolumeRow, Views } from "../../api/generated";
import {
  Card,
  type Column,
  capitalize,
  EmptyState,
  formatBytes,
  HealthBadge,
  Name,
  Page,
  Prose,
  paths,
  Status,
  safeText,
  Table,
  Time,
  useQueryParam,
  View,
} from "../../components";
import { VolumeActions } from "../actions";
import { NodeSelect, useNodeOptions } from "../nodes/NodeSelect";
import { CONTAINERS, CREATED, NAME, serviceItem, Users } from "./cells";
import { VolumeMoves } from "./VolumeMoves";

const KINDS = { named: "Named", anonymous: "Anonymous", mounted: "Mounted file system" };

export function VolumesPage() {
  const inSwarm = useInSwarm();
  const volumes = useView({ view: "volumes" });
  const sizes = useView({ view: "volumeSizes" }).data ?? {};
  const moves = volumes.data?.moves ?? [];
  return (
    <Page title="Volumes" description="Where your data is stored, and which tasks depend on it.">
      <VolumeMoves id="moving" title="Moves in progress" moves={moves.filter((move) => move.state === "moving")} />
      {inSwarm && (
        <Card
          title="Cluster volumes"
          description="Each copy of a named volume. A task runs only on the node that has its copy."
          flush
        >
          <View result={volumes} what="cluster volumes">
            {({ copies }) => <Copies copies={copies} sizes={sizes} />}
          </View>
        </Card>
      )}
      <VolumeMoves id="moved" title="Recent moves" moves={moves.filter((move) => move.state !== "moving")} />
      <LocalVolumes sizes={sizes} />
    </Page>
  );
}

function sizeColumn<T>(lookUp: (row: T) => number | undefined): Column<T> {
  // A name such as `constructor` finds an inherited property.
  const sort = (row: T) => (typeof lookUp(row) === "number" ? lookUp(row) : undefined);
  const cell = (row: T) => {
    const bytes = sort(row);
    return bytes !== undefined && formatBytes(bytes);
  };
  return { id: "size", header: "Size", cell, sort, align: "right" };
}

function standbyCell({ standby, standbyProblem }: CopyRow) {
  if (!standby || !standbyProblem) return standby;
  return (
    <>
      <Status tone="warn">Needs attention</Status> {safeText(standby)}
      <p class="table-note">
        <Prose text={capitalize(standbyProblem)} />
      </p>
    </>
  );
}

function backupCell({ name, backedUpAt, hasBackupProblem }: CopyRow) {
  const last = backedUpAt && <Time value={backedUpAt} />;
  if (!hasBackupProblem) return last;
  return (
    <span class="row">
      {last}
      <a href={`/backups?q=${encodeURIComponent(name)}`}>
        <Status tone="danger">Needs attention</Status>
      </a>
    </span>
  );
}

function Slots({ users }: CopyRow) {
  const items = users.map(({ name, service }) =>
    service ? { ...serviceItem(service), value: name } : { value: `${name} (removed)` },
  );
  return <Users items={items} none="No cluster service" />;
}

function Copies({ copies, sizes }: { copies: CopyRow[]; sizes: Views["volumeSizes"] }) {
  const columns: Column<CopyRow>[] = [
    NAME,
    {
      id: "node",
      header: "Node",
      cell: (copy) => (
        <Name value={copy.node} href={copy.status === "node removed" ? undefined : paths.node(copy.nodeId)} />
      ),
      sort: (copy) => copy.node,
    },
    {
      id: "status",
      header: "Status",
      cell: (copy) => <HealthBadge health={copy.health} label={copy.status} />,
      sort: (copy) => copy.status,
    },
    sizeColumn((copy) => sizes[copy.nodeId]?.[copy.name]),
    { id: "users", header: "Used by", cell: (copy) => <Slots {...copy} /> },
    { id: "standby", header: "Standby", cell: standbyCell, wrap: copies.some((copy) => copy.standbyProblem) },
    { id: "backup", header: "Last backup", cell: backupCell },
    {
      id: "actions",
      header: "Actions",
      hideHeader: true,
      align: "right",
      cell: (copy) => <VolumeActions volume={copy.name} node={copy.nodeId} moving={copy.status === "moving"} />,
    },
  ];
  return (
    <Table
      label="Cluster volumes"
      rows={copies}
      rowKey={(copy) => `${copy.nodeId}/${copy.name}`}
      columns={columns}
      defaultSort="name"
      pageSize={20}
      search={(copy) => [copy.name, copy.node, ...copy.users.map((user) => user.name)].join(" ")}
      filters={[{ id: "status", label: "Status", value: (copy) => copy.status }]}
      empty={
        <EmptyState icon={HardDrive} title="No named volumes" command="orca volume create data">
          A volume keeps its data when a container is replaced.
        </EmptyState>
      }
    />
  );
}

function LocalVolumes({ sizes }: { sizes: Views["volumeSizes"] }) {
  const [node] = useQueryParam("node");
  const connected = useNodeOptions().find((option) => option.local)?.value ?? "";
  const volumes = useView({ view: "localVolumes", node });
  const columns: Column<LocalVolumeRow>[] = [
    NAME,
    { id: "kind", header: "Type", cell: ({ kind }) => KINDS[kind], sort: ({ kind }) => kind },
    { id: "driver", header: "Driver", cell: ({ driver }) => <Name value={driver} />, sort: ({ driver }) => driver },
    sizeColumn(({ name }) => sizes[node || connected]?.[name]),
    CONTAINERS,
    CREATED,
  ];
  return (
    <Card
      title="Local volumes"
      description="All volumes of one node, including anonymous volumes and network file systems."
      actions={<NodeSelect />}
      flush
    >
      <View result={volumes} what="volumes">
        {(rows) => (
          <Table
            id="local"
            label="Local volumes"
            rows={rows}
            rowKey={({ name }) => name}
            columns={columns}
            defaultSort="name"
            search={({ name }) => name}
            filters={[{ id: "kind", label: "Type", value: ({ kind }) => kind }]}
            empty={<EmptyState icon={HardDrive} title="No volumes on this node" />}
          />
        )}
      </View>
    </Card>
  );
}
