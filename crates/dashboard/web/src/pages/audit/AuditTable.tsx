import { History } from "lucide-preact";
import type { EventRow } from "../../api/generated";
import {
  Badge,
  type Column,
  EmptyState,
  formatDateTime,
  Name,
  paths,
  safeText,
  shortId,
  Table,
  type Tone,
} from "../../components";

export interface Entry extends EventRow {
  key: string;
  /** The node that recorded the entry, unless it is from the cluster's log. */
  node?: { id: string; name: string };
}

const TONES = new Map<string, Tone>([
  ["create", "ok"],
  ["update", "info"],
  ["remove", "warn"],
  ["deny", "danger"],
]);

function link({ node, action, kind, id, name }: Entry): string | undefined {
  if (node || action === "remove") return undefined;
  if (kind === "service" || kind === "stack") return paths[kind](name);
  return kind === "node" ? paths.node(id) : undefined;
}

const COLUMNS: Column<Entry>[] = [
  { id: "time", header: "Time", cell: ({ at }) => at && formatDateTime(at), sort: ({ at }) => at },
  {
    id: "by",
    header: "User",
    cell: ({ actor }) => (actor ? <Name value={actor} /> : <span class="muted">Automatic</span>),
  },
  { id: "action", header: "Action", cell: ({ action }) => <Badge tone={TONES.get(action)}>{safeText(action)}</Badge> },
  {
    id: "object",
    header: "Object",
    cell: (entry) => (
      <span class="row" style={{ flexWrap: "nowrap" }}>
        <span class="muted">
          <Name value={entry.kind} />
        </span>
        <Name value={(entry.name || entry.id).replace(/^[0-9a-f]{64}$/, shortId)} href={link(entry)} />
      </span>
    ),
  },
  { id: "detail", header: "Details", cell: ({ detail }) => detail, wrap: true },
  {
    id: "log",
    header: "Log",
    cell: ({ node }) =>
      node ? <Name value={node.name} href={paths.node(node.id)} /> : <span class="muted">Cluster</span>,
  },
];

export function AuditTable({ entries }: { entries: Entry[] }) {
  return (
    <Table
      label="Entries"
      rows={entries}
      rowKey={({ key }) => key}
      columns={COLUMNS}
      defaultSort="-time"
      pageSize={25}
      search={({ actor, action, kind, name, id, detail }) => [actor, action, kind, name, id, detail].join(" ")}
      filters={[
        { id: "by", label: "User", value: ({ actor }) => actor.replace(/@.*/, "") },
        { id: "action", label: "Action", value: ({ action }) => action },
        { id: "kind", label: "Type", value: ({ kind }) => kind },
      ]}
      empty={
        <EmptyState icon={History} title="No entries">
          Changes appear here as they are made.
        </EmptyState>
      }
    />
  );
}
