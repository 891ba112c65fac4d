import type { ComponentChildren } from "preact";
import type { ServiceRow } from "../../api/generated";
import { type Column, capitalize, HealthBadge, Name, paths, Table, Time } from "../../components";
import { Endpoints, Replicas, urgency } from "./cells";

const COLUMNS: Column<ServiceRow>[] = [
  {
    id: "name",
    header: "Name",
    cell: ({ name }) => <Name value={name} href={paths.service(name)} swatch={name} />,
    sort: (row) => row.name,
  },
  {
    id: "status",
    header: "Status",
    cell: (row) => <HealthBadge health={row.health} label={capitalize(row.status)} />,
    sort: urgency,
  },
  {
    id: "replicas",
    header: "Replicas",
    cell: (row) =>
      row.nextRun && row.desired === 0 ? (
        <span class="muted">
          Runs <Time value={row.nextRun} />
        </span>
      ) : (
        <Replicas {...row} />
      ),
    sort: (row) => row.running,
  },
  {
    id: "stack",
    header: "Stack",
    cell: ({ stack }) => stack && <Name value={stack} href={paths.stack(stack)} />,
    sort: (row) => row.stack,
    secondary: true,
  },
  { id: "image", header: "Image", cell: (row) => <Name value={row.image} mono />, sort: (row) => row.image },
  {
    id: "endpoints",
    header: "Endpoints",
    cell: (row) => row.endpointCount > 0 && <Endpoints {...row} />,
    secondary: true,
  },
  {
    id: "updated",
    header: "Updated",
    cell: (row) => <Time value={row.updatedAt} />,
    sort: (row) => row.updatedAt,
    secondary: true,
  },
];

const COMMON = { label: "Services", rowKey: (row: ServiceRow) => row.id, defaultSort: "name" };

/** All services, with a search box and filters. */
export function ServiceTable({ services, empty }: { services: ServiceRow[]; empty: ComponentChildren }) {
  return (
    <Table
      {...COMMON}
      rows={services}
      columns={COLUMNS}
      search={(row) => [row.name, row.image, ...row.endpoints].join(" ")}
      filters={[
        { id: "status", label: "Status", value: (row) => row.status },
        { id: "stack", label: "Stack", value: (row) => row.stack ?? "(none)" },
        { id: "mode", label: "Mode", value: (row) => row.mode },
      ]}
      empty={empty}
    />
  );
}

/** The services of one stack. */
export function StackServiceTable({ services }: { services: ServiceRow[] }) {
  return <Table {...COMMON} rows={services} columns={COLUMNS.filter((column) => column.id !== "stack")} />;
}

/** The most recently updated services, with only the main columns. */
export function RecentServiceTable({ services }: { services: ServiceRow[] }) {
  const columns = COLUMNS.filter(({ id }) => id !== "stack" && id !== "image");
  return <Table {...COMMON} rows={services} columns={columns} defaultSort="-updated" pageSize={10} />;
}
