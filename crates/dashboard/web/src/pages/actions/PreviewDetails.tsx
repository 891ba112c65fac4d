import type { Effect, ObjectDiff, Preview, TaskChange } from "../../api/generated";
import {
  Badge,
  Callout,
  Command,
  capitalize,
  Diff,
  formatCount,
  Prose,
  plural,
  safeText,
  type Tone,
} from "../../components";
import { RevealButton } from "../services/Reveal";

const TONES: Record<Effect, Tone> = {
  pending: "warn",
  start: "ok",
  restart: "info",
  replace: "info",
  move: "info",
  stop: "danger",
};

interface Props {
  preview: Preview;
  revealed: boolean;
  onReveal: (revealed: boolean) => void;
}

export function PreviewDetails({ preview, revealed, onReveal }: Props) {
  const { outcome, notes, warnings, interrupted, counts, diffs, tasks, command } = preview;
  const hasHiddenValues = diffs.some(({ changes }) => changes.some((change) => change.hidden));
  return (
    <>
      {outcome && <Callout title={outcome} />}
      {notes.length > 0 && (
        <div>
          <Prose text={notes.join(" ")} />
        </div>
      )}
      {warnings.map((warning) => (
        <Callout key={warning} tone="warn">
          {capitalize(warning)}
        </Callout>
      ))}
      {interrupted.length > 0 && (
        <Callout
          tone="warn"
          title="Expect downtime"
        >{`All running tasks of ${new Intl.ListFormat("en").format(interrupted)} stop.`}</Callout>
      )}
      {counts.pending && <Callout tone="warn" title={`${plural(counts.pending, "task")} would stay pending`} />}
      {diffs.map((diff) => (
        <SpecChanges key={diff.name} diff={diff} />
      ))}
      {(hasHiddenValues || revealed) && (
        <div>
          <RevealButton revealed={revealed} onChange={onReveal} />
        </div>
      )}
      {tasks.length > 0 && <Tasks preview={preview} />}
      <section>
        <h3>Equivalent command</h3>
        <Command text={command} />
      </section>
    </>
  );
}

function SpecChanges({ diff: { name, action, changes } }: { diff: ObjectDiff }) {
  return (
    <section>
      <h3>
        Service {safeText(name)}
        {action !== "changed" && <Badge tone={action === "added" ? "ok" : "danger"}>Will be {action}</Badge>}
      </h3>
      {changes.length > 0 && <Diff changes={changes} />}
    </section>
  );
}

function Tasks({ preview: { tasks, counts } }: { preview: Preview }) {
  const omitted = Object.values(counts).reduce((sum, count) => sum + count, -tasks.length);
  const summary = Object.entries(counts).map(
    ([effect, count]) => `${formatCount(count)} ${effect === "pending" ? effect : `to ${effect}`}`,
  );
  return (
    <section>
      <h3>
        Tasks <span class="muted">{summary.join(", ")}</span>
      </h3>
      <ul class="action-tasks" aria-label="Affected tasks">
        {tasks.map((task) => (
          <li key={task.name}>
            <Badge tone={TONES[task.effect]}>{capitalize(task.effect)}</Badge>
            <span>{safeText(task.name)}</span>
            <span class={task.reason ? "muted action-reason" : "muted"}>
              <Prose text={placement(task)} />
            </span>
          </li>
        ))}
      </ul>
      {omitted > 0 && <p class="muted small">{plural(omitted, "more task")} not shown</p>}
    </section>
  );
}

function placement({ from, to, reason }: TaskChange): string {
  if (reason) return capitalize(reason);
  return from && to && from !== to ? `${from} → ${to}` : (to ?? from ?? "");
}
