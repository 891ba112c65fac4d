import { Callout, capitalize, plural } from "../../components";
import type { LogStream } from "./stream";

/** Explains why lines are missing. */
export function LogNotices({ stream }: { stream: LogStream }) {
  const { containers = [], readers = {}, omitted = 0, error } = stream.status ?? {};
  const failure = (state: string, field: "node" | "name") => {
    const affected = containers.filter(({ key }) => readers[key]?.state === state);
    const names = [...new Set(affected.map((container) => container[field]))].sort();
    const more = names.length > 3 ? ` and ${names.length - 3} more` : "";
    const reader = affected[0] && readers[affected[0].key];
    return (
      reader && {
        names: names.slice(0, 3).join(", ") + more,
        reason: capitalize("message" in reader ? reader.message : ""),
      }
    );
  };
  const unreachable = failure("unreachable", "node");
  const unreadable = failure("unreadable", "name");
  return (
    <div class="log-notices" aria-live="polite">
      {stream.rejection && <Callout tone="danger" title={capitalize(stream.rejection)} />}
      {error && (
        <Callout tone="warn" title="The logs are unavailable">
          {capitalize(error)}
        </Callout>
      )}
      {unreachable && !error && (
        <Callout
          tone="warn"
          title={`Cannot reach ${unreachable.names}`}
        >{`${unreachable.reason}. The missing lines appear when the connection is restored.`}</Callout>
      )}
      {unreadable && (
        <Callout tone="warn" title={`No logs from ${unreadable.names}`}>
          {unreadable.reason}
        </Callout>
      )}
      {omitted > 0 && (
        <Callout tone="info" title={`${plural(omitted, "older task")} not included`}>
          This view has reached its limit of tasks. Open a service or a task to see its logs.
        </Callout>
      )}
      {stream.buffer.dropped > 0 && (
        <Callout tone="warn" title={`${plural(stream.buffer.dropped, "line")} skipped`}>
          The lines arrived faster than this browser could receive them. Search or choose a time range to see them.
        </Callout>
      )}
    </div>
  );
}
