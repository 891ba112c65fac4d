import { useEffect, useRef } from "preact/hooks";
import { reconnect, useConnection, useView } from "../api";
import type { ConnectionStatus } from "../api/generated";
import { Button, Callout, capitalize, Prose, type Tone, toast } from "../components";

/** Returns the state of both links: from the browser to `orca dashboard`, and from there to the daemon. */
function useStatus() {
  const offline = useConnection() === "disconnected";
  const status = useView({ view: "status" }).data;
  return { offline, status };
}

const INDICATORS: Record<ConnectionStatus["state"], [Tone, string]> = {
  connecting: ["neutral", "Connecting"],
  connected: ["ok", "Live"],
  worker: ["info", "Worker"],
  noLeader: ["warn", "No leader"],
  locked: ["warn", "Locked"],
  unreachable: ["danger", "Offline"],
  rejected: ["danger", "Offline"],
};

export function LiveIndicator() {
  const { offline, status } = useStatus();
  const [tone, label] = INDICATORS[offline ? "unreachable" : (status?.state ?? "connecting")];
  return (
    <span class="live-indicator muted small" data-tone={tone}>
      {label}
    </span>
  );
}

export function ConnectionBanner() {
  const { offline, status } = useStatus();
  const notice = status?.notice;
  // The first status may have a notice from before the page was loaded.
  const seenAt = useRef<number | undefined>(undefined);
  useEffect(() => {
    if (!status) return;
    if (notice && notice.at > (seenAt.current ?? notice.at)) toast(notice.message, "info");
    seenAt.current = notice?.at ?? seenAt.current ?? 0;
  }, [status, notice]);

  return (
    <section class="connection-banner" aria-label="Connection" aria-live="polite">
      {offline && (
        <Callout
          tone="warn"
          title="Disconnected from the dashboard"
          action={
            <Button small onClick={reconnect}>
              Retry now
            </Button>
          }
        >
          This page shows the last known state and reconnects automatically. Check that `orca dashboard` is still
          running.
        </Callout>
      )}
      {!offline && status && status.state !== "connected" && status.state !== "connecting" && (
        <Callout tone={status.state === "worker" ? "info" : "warn"} title={status.title}>
          <Prose text={capitalize(status.message)} />
          {(status.state === "noLeader" || status.state === "unreachable") && (
            <p>This page shows the last known state.</p>
          )}
        </Callout>
      )}
    </section>
  );
}
