import type * as api from "../../api/generated";

export type Point<K extends string> = api.Point<Record<K, number | null>>;
export type Series<K extends string> = api.Series<Record<K, number | null>>;

export type UsageKey = keyof api.Usage;
export type TrafficKey = keyof api.Requests;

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
