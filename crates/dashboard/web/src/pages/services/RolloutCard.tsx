import type { Rollout } from "../../api/generated";
import { Card, capitalize, Meter, Prose, paths, plural, Status, safeText, Time, type Tone } from "../../components";
import { isUnhealthy } from "./cells";

const STATES: Record<Rollout["state"], { label: string; tone: Tone }> = {
  updating: { label: "Updating", tone: "info" },
  paused: { label: "Update paused", tone: "warn" },
  completed: { label: "Completed", tone: "ok" },
  rollback_started: { label: "Rolling back", tone: "info" },
  rollback_paused: { label: "Rollback paused", tone: "danger" },
  rollback_completed: { label: "Rolled back", tone: "warn" },
};

/** The state of a rollout, and when it ended. */
export function RolloutResult({ rollout }: { rollout: Rollout }) {
  const { label, tone } = STATES[rollout.state];
  return (
    <span class="row">
      <Status tone={tone} busy={tone === "info"} title={safeText(rollout.message)}>
        {label}
      </Status>
      {rollout.completedAt && <Time value={rollout.completedAt} />}
    </span>
  );
}

/** The progress of an unfinished update or rollback. */
export function RolloutCard({ rollout }: { rollout: Rollout }) {
  const { updated, total } = rollout;
  return (
    <Card
      title="Rollout"
      description={
        <>
          Started <Time value={rollout.startedAt} />
        </>
      }
      actions={<RolloutResult rollout={rollout} />}
    >
      <div class="column">
        {rollout.state !== "updating" && (
          <p>
            <Prose text={capitalize(rollout.message)} />
          </p>
        )}
        <Meter
          label="Rollout progress"
          value={updated}
          max={total}
          tone={STATES[rollout.state].tone}
          text={`${updated} of ${plural(total, "replica")} up to date`}
        />
        <ul class="rollout-replicas" aria-label="Replicas">
          {rollout.replicas.map((replica) => (
            <Replica key={replica.task} {...replica} />
          ))}
        </ul>
      </div>
    </Card>
  );
}

function Replica(replica: Rollout["replicas"][number]) {
  const { task, name, health, state, outdated } = replica;
  const settled = health === "healthy" ? "ok" : "info";
  const tone = isUnhealthy(replica) ? "danger" : outdated ? "neutral" : settled;
  return (
    <li>
      <a href={paths.task(task)} data-tone={tone}>
        <strong>{safeText(name)}</strong>
        <span>
          {outdated ? "Outdated" : "Up to date"}, {state}
        </span>
      </a>
    </li>
  );
}
