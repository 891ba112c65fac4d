// `Series` and its points mirror crates/dashboard/src/metrics/series.rs.

export type Point<K extends string> = { at: number; partial: boolean } & Record<K, number | null>;

export interface Series<K extends string> {
  /** Seconds between samples. */
  interval: number;
  points: Point<K>[];
  missing: { node: string; reason: string }[];
}

export type UsageKey = "cpu" | "cpuLimit" | "memory" | "memoryLimit";
export type TrafficKey = "requests" | "clientErrors" | "serverErrors" | "p50" | "p95" | "p99";

export interface Line<K extends string> {
  key: K;
  label: string;
  color: string;
  /** A limit is dashed, and does not stretch the axis while the other values are far below it. */
  limit?: boolean;
}

/** What one chart shows. The first line is the headline. */
export interface ChartSpec<K extends string> {
  title: string;
  lines: [Line<K>, ...Line<K>[]];
  format: (value: number) => string;
  /** The lowest top of the axis, so that noise does not look like load. */
  floor: number;
  /** Whether the ticks are powers of two. */
  binary?: boolean;
  /** The text for a period without values. */
  empty: string;
}
