import { Store, useStore } from "../api/store";
import { formatDateTime, formatRelative } from "./format";

const clock = new Store(Date.now());
setInterval(() => document.hidden || clock.set(Date.now()), 1000);

/** Returns the time in Unix milliseconds, and renders the component again every second. */
export function useNow(): number {
  useStore(clock);
  return Date.now();
}

/** A relative time, such as `5m ago`, with the exact time as its tooltip. */
export function Time({ value }: { value: number | null | undefined }) {
  const now = useNow();
  if (!value) return <span class="muted">–</span>;
  return (
    <time class="nowrap" dateTime={new Date(value).toJSON()} title={formatDateTime(value)}>
      {formatRelative(value, now)}
    </time>
  );
}
