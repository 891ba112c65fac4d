import type { Commit, StackRow } from "../../api/generated";
import { Card, type Column, capitalize, HealthBadge, Name, paths, safeText, Table, Time } from "../../components";

/** An abbreviated commit, with its subject as the tooltip. */
export function CommitId({ commit }: { commit: Commit | null }) {
  if (!commit) return <span class="muted">–</span>;
  return (
    <span title={safeText(`${commit.subject}\n${commit.id}`)}>
      <Name value={commit.short} mono />
    </span>
  );
}

export function PreviewLink({ url }: { url: string }) {
  if (!/^https?:\/\//.test(url)) return <span class="muted">–</span>;
  return (
    <a href={url} target="_blank" rel="noreferrer">
      <Name value={url} />
    </a>
  );
}

const COLUMNS: Column<StackRow>[] = [
  {
    id: "preview",
    header: "Preview",
    cell: (row) => <Name value={row.preview?.name ?? row.name} href={paths.stack(row.name)} />,
  },
  { id: "status", header: "Status", cell: (row) => <HealthBadge health={row.health} label={capitalize(row.status)} /> },
  { id: "commit", header: "Commit", cell: (row) => <CommitId commit={row.commit} /> },
  { id: "url", header: "URL", cell: (row) => <PreviewLink url={row.preview?.url ?? ""} /> },
  { id: "expires", header: "Expires", cell: (row) => <Time value={row.preview?.expiresAt} /> },
];

/** The previews of `parent` among `stacks`. Renders nothing if it has none. */
export function Previews({ parent, stacks }: { parent: string; stacks: StackRow[] }) {
  const rows = stacks.filter((row) => row.preview?.parent === parent);
  if (rows.length === 0) return null;
  const title = `Previews of ${safeText(parent)}`;
  return (
    <Card title={title} flush>
      <Table id={`previews-${parent}`} label={title} rows={rows} rowKey={(row) => row.name} columns={COLUMNS} />
    </Card>
  );
}
