import { Archive } from "lucide-preact";
import { useView } from "../../api";
import type { BackupRow, BackupTargetRow } from "../../api/generated";
import {
  Card,
  type Column,
  EmptyState,
  formatBytes,
  Name,
  Page,
  Prose,
  Status,
  safeText,
  Table,
  Time,
  View,
} from "../../components";
import { NAME } from "./cells";
import { Protection } from "./Protection";

function BackupStatus({ problems, last }: BackupRow) {
  if (problems.length === 0) return last ? <Status tone="ok">Backed up</Status> : <Status>No backup</Status>;
  return (
    <>
      <Status tone="danger">Needs attention</Status>
      <p class="table-note">
        <Prose text={problems.join("\n")} />
      </p>
    </>
  );
}

const BACKUPS: Column<BackupRow>[] = [
  NAME,
  { id: "copy", header: "Copy", cell: ({ copy }) => <Name value={copy} /> },
  { id: "target", header: "Target", cell: ({ target }) => <Name value={target} /> },
  { id: "last", header: "Last backup", cell: ({ last }) => <Time value={last} />, sort: ({ last }) => last },
  { id: "content", header: "Content", cell: ({ last, dump }) => last !== null && (dump ? "Dump" : "Files") },
  { id: "size", header: "Size", cell: ({ bytes }) => bytes !== null && formatBytes(bytes), align: "right" },
  { id: "due", header: "Next due", cell: ({ due }) => <Time value={due} />, secondary: true },
  {
    id: "status",
    header: "Status",
    cell: (row) => <BackupStatus {...row} />,
    sort: ({ problems }) => -problems.length,
    wrap: true,
  },
];

const TARGETS: Column<BackupTargetRow>[] = [
  NAME,
  { id: "location", header: "Location", cell: ({ location }) => safeText(location), wrap: true },
  { id: "node", header: "Node", cell: ({ node }) => node && <Name value={node} /> },
  { id: "held", header: "Pruning", cell: ({ held }) => (held ? <Status tone="warn">On hold</Status> : "Active") },
];

export function BackupsPage() {
  const backups = useView({ view: "backups" });
  return (
    <Page title="Backups" description="What would be left of your data after a loss, and where it is stored.">
      <Protection />
      <View result={backups} what="backups">
        {({ repositories, targets }) => (
          <>
            <Table
              label="Backups"
              rows={repositories}
              rowKey={({ id }) => id}
              columns={BACKUPS}
              defaultSort="status"
              search={({ name, copy, target }) => `${name} ${copy} ${target}`}
              empty={
                <EmptyState
                  icon={Archive}
                  title="No backups"
                  command={targets.length > 0 ? "orca backup create VOLUME" : "orca backup target create NAME URL"}
                />
              }
            />
            <Card title="Targets" flush>
              <Table id="targets" label="Backup targets" rows={targets} rowKey={({ name }) => name} columns={TARGETS} />
            </Card>
          </>
        )}
      </View>
    </Page>
  );
}
