import { CalendarClock } from "lucide-preact";
import type { Run, Schedule } from "../../api/generated";
import {
  Card,
  type Column,
  capitalize,
  EmptyState,
  Facts,
  formatDateTime,
  formatDuration,
  Name,
  paths,
  plural,
  Status,
  safeText,
  Table,
  Time,
  type Tone,
  useNow,
} from "../../components";

const TONES: Record<Run["state"], Tone> = {
  queued: "neutral",
  running: "info",
  succeeded: "ok",
  failed: "danger",
  "timed out": "danger",
  cancelled: "neutral",
  missed: "warn",
};

const COLUMNS: Column<Run>[] = [
  { id: "number", header: "Run", cell: (run) => `Run ${run.number}` },
  {
    id: "result",
    header: "Result",
    cell: ({ state }) => (
      <Status tone={TONES[state]} busy={state === "running"}>
        {capitalize(state)}
      </Status>
    ),
  },
  { id: "trigger", header: "Trigger", cell: (run) => (run.manual ? "Manual" : "Schedule"), secondary: true },
  { id: "started", header: "Started", cell: (run) => <Time value={run.startedAt} /> },
  {
    id: "duration",
    header: "Duration",
    cell: (run) => run.startedAt && <Elapsed from={run.startedAt} to={run.finishedAt} />,
  },
  {
    id: "details",
    header: "Details",
    cell: (run) => [run.exitCode && `Exit code ${run.exitCode}`, safeText(run.message)].filter(Boolean).join(": "),
    wrap: true,
  },
  {
    id: "logs",
    header: "Logs",
    cell: (run) =>
      run.task && (
        <a href={paths.task(run.task, "logs")} aria-label={`Logs of run ${run.number}`}>
          Logs
        </a>
      ),
    align: "right",
    hideHeader: true,
  },
];

function Elapsed({ from, to }: { from: number; to: number | null }) {
  const now = useNow();
  return <>{formatDuration(Math.max((to ?? now) - from, 0))}</>;
}

function NextRun({ nextRun, paused }: Schedule) {
  if (nextRun === null) return <>{paused ? "None: the schedule is stopped" : "None"}</>;
  return (
    <>
      <Time value={nextRun} />
      <div class="muted small">{formatDateTime(nextRun)}</div>
    </>
  );
}

/** The schedule of a job, and its recent runs. */
export function ScheduleCards({ schedule }: { schedule: Schedule }) {
  const empty = (
    <EmptyState icon={CalendarClock} title="No runs yet">
      The result of each run will appear here.
    </EmptyState>
  );
  return (
    <>
      <Card title="Schedule">
        <Facts
          wide
          items={[
            ["Expression", <Name value={schedule.expression} mono />],
            ["Next run", <NextRun {...schedule} />],
            ["Last success", schedule.lastSuccess ? <Time value={schedule.lastSuccess} /> : "Never"],
            ["If runs overlap", capitalize(schedule.overlap)],
            schedule.missed > 0 && ["Missed", plural(schedule.missed, "run")],
            schedule.skipped > 0 && ["Skipped", plural(schedule.skipped, "run")],
          ]}
        />
      </Card>
      <Card title="Recent runs" flush>
        <Table
          id="runs"
          label="Runs"
          rows={schedule.runs}
          rowKey={(run) => String(run.number)}
          columns={COLUMNS}
          pageSize={10}
          empty={empty}
        />
      </Card>
    </>
  );
}
