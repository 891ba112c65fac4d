import type { ChartSpec, Point } from "./types";

/** A limit is drawn once a value reaches this fraction of it. */
const NEAR_LIMIT = 0.2;

export function formatNumber(value: number): string {
  return value.toLocaleString("en", { maximumFractionDigits: value < 1 ? 2 : value < 100 ? 1 : 0 });
}

function formatClock(ms: number, seconds: boolean): string {
  return new Date(ms).toLocaleTimeString(undefined, { hourCycle: "h23", timeStyle: seconds ? "medium" : "short" });
}

const formatDay = (ms: number) => new Date(ms).toLocaleDateString(undefined, { month: "short", day: "numeric" });

/** Formats the time of a point, with its date unless that is today. */
export function formatMoment(ms: number): string {
  const clock = formatClock(ms, true);
  return formatDay(ms) === formatDay(Date.now()) ? clock : `${formatDay(ms)}, ${clock}`;
}

/** Formats a tick of the time axis. Midnight shows the date. */
export function formatTick(ms: number): string {
  return new Date(ms).setHours(0, 0, 0, 0) === ms ? formatDay(ms) : formatClock(ms, false);
}

/** Returns the highest value of the vertical axis. */
export function axisTop<K extends string>(spec: ChartSpec<K>, points: Point<K>[]): number {
  const highest = (limit: boolean) =>
    Math.max(
      0,
      ...spec.lines
        .filter((line) => !!line.limit === limit)
        .flatMap(({ key }) => points.map((point) => point[key] ?? 0)),
    );
  const [peak, limit] = [highest(false), highest(true)];
  return Math.max(spec.floor, peak * 1.2, peak >= limit * NEAR_LIMIT ? limit * 1.1 : 0);
}
