import type { Canary, Evidence, Trial } from "../../api/generated";
import {
  Card,
  type Column,
  capitalize,
  Facts,
  formatCount,
  formatDuration,
  Meter,
  Prose,
  Status,
  Table,
  type Tone,
  useNow,
} from "../../components";

const PHASES: Record<Canary["phase"], { label: string; tone: Tone }> = {
  starting: { label: "Starting", tone: "info" },
  observing: { label: "Observing", tone: "info" },
  waiting: { label: "Waiting for promotion", tone: "warn" },
  inconclusive: { label: "Inconclusive", tone: "warn" },
  promoted: { label: "Promoted", tone: "ok" },
  failed: { label: "Failed", tone: "danger" },
  aborted: { label: "Aborted", tone: "neutral" },
};

// Thresholds are often below one percent, so they need more digits than other percentages.
const percent = new Intl.NumberFormat("en", { style: "percent", maximumSignificantDigits: 3 }).format;

const COLUMNS: Column<Evidence>[] = [
  { id: "version", header: "Version", cell: (row) => capitalize(row.version) },
  { id: "requests", header: "Requests", cell: (row) => formatCount(row.requests), align: "right" },
  {
    id: "errors",
    header: "5xx or aborted",
    cell: (row) => `${formatCount(row.errors)} (${percent(row.errorRate)})`,
    align: "right",
  },
  {
    id: "clientErrors",
    header: "4xx or unfinished",
    cell: (row) => `${formatCount(row.clientErrors)} (${percent(row.clientErrorRate)})`,
    align: "right",
  },
  { id: "mean", header: "Mean latency", cell: (row) => row.mean, align: "right" },
  { id: "p95", header: "95th percentile", cell: (row) => row.p95.replace("<=", "≤ "), align: "right" },
];

/** The latest canary release, and the requests on which it is judged. */
export function CanaryCard({ canary }: { canary: Canary }) {
  const { label, tone } = PHASES[canary.phase];
  const { trial, observedSince } = canary;
  return (
    <Card
      title={trial ? "Canary" : "Last canary"}
      actions={
        <Status tone={tone} busy={tone === "info"}>
          {label}
        </Status>
      }
    >
      <div class="column">
        {canary.reason && (
          <p>
            <Prose text={capitalize(canary.reason)} />
          </p>
        )}
        {canary.phase === "observing" && observedSince && trial?.duration && (
          <Observation since={observedSince} duration={trial.duration} />
        )}
        {trial && <Criteria trial={trial} />}
        {canary.evidence.some((row) => row.requests > 0) ? (
          <Table
            id="evidence"
            label="Evidence"
            rows={canary.evidence}
            rowKey={(row) => row.version}
            columns={COLUMNS}
          />
        ) : (
          <p class="muted">No requests have been counted for this release.</p>
        )}
      </div>
    </Card>
  );
}

function Observation({ since, duration }: { since: number; duration: number }) {
  const elapsed = Math.min(Math.max(useNow() - since, 0), duration);
  const text = `Observed for ${formatDuration(elapsed)} of ${formatDuration(duration)}`;
  return <Meter label="Observation period" value={elapsed} max={duration} tone="info" text={text} />;
}

function Criteria({ trial }: { trial: Trial }) {
  const { steps, weight } = trial;
  return (
    <Facts
      wide
      items={[
        ["Canary replicas", `${trial.ready} of ${trial.replicas} ready`],
        ["Share of requests", `${weight}%`],
        steps.length > 1 && ["Step", `${steps.indexOf(weight) + 1} of ${steps.length} (${steps.join("%, ")}%)`],
        trial.preview !== null && ["Preview header", `Orca-Preview: ${trial.preview}`],
        ["Minimum requests", formatCount(trial.minRequests)],
        ["Tolerance", `+${percent(trial.maxErrorRate)} errors, +${percent(trial.maxLatencyIncrease)} latency`],
      ]}
    />
  );
}
