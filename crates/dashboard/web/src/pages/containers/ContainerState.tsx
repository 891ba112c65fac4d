import type { ContainerRow } from "../../api/generated";
import { capitalize, Status } from "../../components";

/** The exit code after SIGTERM, which is how a container is normally stopped. */
const TERMINATED = 143;

export function ContainerState({ container: { state, health, exitCode } }: { container: ContainerRow }) {
  if (state === "exited")
    return <Status tone={exitCode && exitCode !== TERMINATED ? "warn" : "neutral"}>Exited ({exitCode ?? 0})</Status>;
  if (state === "dead" || state === "restarting") return <Status tone="danger">{capitalize(state)}</Status>;
  if (state !== "running") return <Status tone="neutral">{capitalize(state)}</Status>;
  if (health === "starting")
    return (
      <Status tone="info" busy>
        Starting
      </Status>
    );
  return <Status tone={health === "unhealthy" ? "danger" : "ok"}>{capitalize(health || state)}</Status>;
}
