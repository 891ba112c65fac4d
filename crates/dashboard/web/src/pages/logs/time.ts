/** Formats a time as `2026-01-31T12:00:00.000` in the browser's time zone. Returns "" if it is invalid. */
export function localTime(time: string): string {
  const date = new Date(time);
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toJSON()?.slice(0, -1) ?? "";
}

export const RANGES = [
  { value: "5m", label: "Last 5 minutes", minutes: 5 },
  { value: "1h", label: "Last hour", minutes: 60 },
  { value: "24h", label: "Last 24 hours", minutes: 24 * 60 },
  { value: "7d", label: "Last 7 days", minutes: 7 * 24 * 60 },
];

/** Converts the value of one of `RANGES` to a time, and returns any other value unchanged. */
export function absoluteTime(since: string | undefined): string | undefined {
  const range = RANGES.find(({ value }) => value === since);
  return range ? new Date(Date.now() - range.minutes * 60_000).toISOString() : since;
}

/** Converts a local time in whole seconds to RFC 3339. Returns null if it is empty. */
export function startOfSecond(local: string): string | null {
  return new Date(local).toJSON();
}

/** Like `startOfSecond`, but returns the last nanosecond, so that a range includes the second that it ends with. */
export function endOfSecond(local: string): string | null {
  return startOfSecond(local)?.replace(/\.\d+Z$/, ".999999999Z") ?? null;
}
