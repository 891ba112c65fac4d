import { History } from "lucide-preact";
import { useView } from "../../api";
import type { ReleaseRow } from "../../api/generated";
import {
  Badge,
  type Column,
  capitalize,
  EmptyState,
  Name,
  plural,
  Status,
  safeText,
  Table,
  Time,
  type Tone,
  View,
} from "../../components";
import { StackRollback } from "../actions";
import { Comparison } from "./Comparison";
import { CommitId } from "./Previews";

const MAX_CHANGES = 4;

const TONES: Record<ReleaseRow["status"], Tone> = {
  running: "info",
  succeeded: "ok",
  paused: "danger",
  "rolled back": "warn",
  replaced: "neutral",
};

export function Releases({ stack }: { stack: string }) {
  const result = useView({ view: "releases", stack });
  const empty = (
    <EmptyState icon={History} title="No releases">
      A release is recorded whenever <code>stack deploy</code> changes a stack.
    </EmptyState>
  );
  return (
    <View result={result} what="releases">
      {(releases) => (
        <>
          <Table
            label="Releases"
            rows={releases}
            rowKey={(release) => String(release.number)}
            columns={columns(stack, releases[0])}
            empty={empty}
          />
          {releases.length > 1 && <Comparison stack={stack} numbers={releases.map((release) => release.number)} />}
        </>
      )}
    </View>
  );
}

function columns(stack: string, latest: ReleaseRow | undefined): Column<ReleaseRow>[] {
  return [
    {
      id: "number",
      header: "Release",
      cell: (release) => (
        <span class="row">
          Release {release.number} {release === latest && <Badge>Latest</Badge>}
        </span>
      ),
    },
    { id: "status", header: "Status", cell: (release) => <Outcome {...release} />, wrap: true },
    { id: "at", header: "Deployed", cell: (release) => <Time value={release.at} /> },
    { id: "actor", header: "By", cell: (release) => <Name value={release.actor} /> },
    { id: "commit", header: "Commit", cell: (release) => <CommitId commit={release.commit} /> },
    { id: "changes", header: "Changes", cell: (release) => <Summary {...release} />, wrap: true },
    {
      id: "actions",
      header: "Actions",
      cell: (release) => release !== latest && <StackRollback stack={stack} release={release.number} />,
      align: "right",
      hideHeader: true,
    },
  ];
}

function Outcome({ status, failure, kept }: ReleaseRow) {
  return (
    <div>
      <Status tone={TONES[status]} busy={status === "running"}>
        {capitalize(status)}
      </Status>
      {failure !== null && <div>{safeText(failure)}</div>}
      {kept.length > 0 && (
        <div class="muted">Not rolled back, because the data may have changed: {safeText(kept.join(", "))}</div>
      )}
    </div>
  );
}

function Summary({ number, rollbackOf, changes }: ReleaseRow) {
  if (number === 1 && changes) return <>First release, with {plural(changes.length, "service")}</>;
  return (
    <div>
      {rollbackOf !== null && <div>Rollback to release {rollbackOf}</div>}
      {!changes?.length && (
        <span class="muted">{changes ? "No service changed" : "The previous release is no longer kept"}</span>
      )}
      {changes?.slice(0, MAX_CHANGES).map(({ service, action, keys }) => (
        <div key={service}>
          {safeText(service)} <span class="muted">{keys.join(", ") || action}</span>
        </div>
      ))}
      {changes && changes.length > MAX_CHANGES && <div class="muted">and {changes.length - MAX_CHANGES} more</div>}
    </div>
  );
}
