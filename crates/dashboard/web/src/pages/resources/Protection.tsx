import { useView } from "../../api";
import type { DataRow, Remnant } from "../../api/generated";
import {
  Callout,
  Card,
  type Column,
  capitalize,
  Name,
  Prose,
  paths,
  Status,
  safeText,
  Table,
  Time,
} from "../../components";

function Left({ remnant }: { remnant: Remnant | null }) {
  if (!remnant) return <span class="muted">Nothing</span>;
  return (
    <>
      <Status tone="ok">{safeText(capitalize(remnant.name))}</Status>
      {remnant.at !== null && (
        <p class="table-note">
          <Time value={remnant.at} />
        </p>
      )}
    </>
  );
}

function loss(id: "withoutDisk" | "withoutNode" | "withoutNodes", header: string): Column<DataRow> {
  return { id, header, cell: (row) => <Left remnant={row[id]} />, sort: (row) => row[id]?.at ?? 0, wrap: true };
}

const COLUMNS: Column<DataRow>[] = [
  { id: "name", header: "Data", cell: ({ name }) => safeText(capitalize(name)), sort: ({ name }) => name, wrap: true },
  {
    id: "stack",
    header: "Stack",
    cell: ({ stack }) => stack && <Name value={stack} href={paths.stack(stack)} />,
    sort: ({ stack }) => stack,
    secondary: true,
  },
  { id: "node", header: "Node", cell: ({ node }) => <Name value={node} />, secondary: true },
  loss("withoutDisk", "If its disk is lost"),
  loss("withoutNode", "If its node is lost"),
  loss("withoutNodes", "If all nodes are lost"),
];

/** What would be left of the data of one stack, or of all data. Shows nothing if there is no data. */
export function Protection({ stack }: { stack?: string }) {
  const report = useView({ view: "protection", stack: stack ?? null }).data;
  if (!report || report.rows.length === 0) return null;

  return (
    <>
      {report.gaps.map(({ key, severity, title, why }) => (
        <Callout key={key} tone={severity === "critical" ? "danger" : "warn"} title={title}>
          {why.lines.join(" ")}
        </Callout>
      ))}
      <Card title="What would survive" flush>
        <Table
          id="data"
          label="Data"
          rows={report.rows}
          rowKey={({ name, node }) => `${name}/${node}`}
          columns={COLUMNS.filter(({ id }) => id !== "stack" || !stack)}
          pageSize={10}
        />
      </Card>
      {report.notes.length > 0 && (
        <Callout>
          {report.notes.map((note) => (
            <p key={note}>
              <Prose text={note} />
            </p>
          ))}
        </Callout>
      )}
    </>
  );
}
