// Draws a chart with uPlot. This module loads on demand.

import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { cssColor } from "../../components";
import { axisTop, formatTick } from "./scale";
import type { ChartSpec, Line, Point } from "./types";

export interface Plot<K extends string> {
  show(points: Point<K>[]): void;
  /** Moves the cursor to a point, or hides it. */
  select(index: number | null): void;
  destroy(): void;
}

const TIME_STEPS_MS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * 60_000);
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, power) => 2 ** power);

const translucent = (color: string, percent: number) =>
  cssColor(`color-mix(in srgb, ${color} ${percent}%, transparent)`);

/** Returns the values that have no neighbour, and so are not part of a line. */
function isolated(plot: uPlot, series: number): number[] {
  const values = Array.from<number | null | undefined>(plot.data[series] ?? []);
  const has = (index: number) => typeof values[index] === "number";
  return [...values.keys()].filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}

function series(line: Line<string>, fillPercent: number): uPlot.Series {
  const stroke = cssColor(line.color);
  if (line.limit) {
    return {
      stroke,
      dash: [4 * devicePixelRatio],
      paths: uPlot.paths.stepped?.({ align: 1 }),
      points: { show: false },
    };
  }
  return {
    stroke,
    width: 1.75,
    fill: translucent(line.color, fillPercent),
    points: { show: false, filter: isolated, size: 5, fill: stroke },
  };
}

function axes<K extends string>(element: HTMLElement, spec: ChartSpec<K>): uPlot.Axis[] {
  const common = {
    stroke: cssColor("var(--text-muted)"),
    font: `11px ${getComputedStyle(element).fontFamily}`,
    ticks: { show: false },
  };
  return [
    {
      ...common,
      size: 22,
      gap: 8,
      space: 50,
      incrs: TIME_STEPS_MS,
      grid: { show: false },
      values: (_plot, ticks) => ticks.map(formatTick),
    },
    {
      ...common,
      gap: 8,
      space: 28,
      incrs: spec.binary ? POWERS_OF_TWO : undefined,
      grid: { stroke: cssColor("var(--border)"), width: 1 },
      size: (_plot, labels) => 14 + 6.5 * Math.max(3, ...(labels ?? []).map((label) => label.length)),
      values: (_plot, ticks) => ticks.map((value) => spec.format(value)),
    },
  ];
}

/** Shades the periods whose values lack a node. */
function shade(plot: uPlot, points: { at: number; partial: boolean }[], color: string) {
  const x = (at: number) => Math.round(plot.valToPos(at, "x", true));
  plot.ctx.save();
  plot.ctx.fillStyle = color;
  points.forEach(({ at, partial }, index) => {
    const start = x(points[index - 1]?.at ?? at);
    if (partial) plot.ctx.fillRect(start, plot.bbox.top, x(at) - start, plot.bbox.height);
  });
  plot.ctx.restore();
}

/** Creates a chart that fills `element`, in the current theme. `onSelect` reports the point under the pointer. */
export function createPlot<K extends string>(
  element: HTMLElement,
  spec: ChartSpec<K>,
  theme: "light" | "dark",
  onSelect: (index: number | null) => void,
): Plot<K> {
  let points: Point<K>[] = [];
  const size = () => ({ width: element.clientWidth, height: element.clientHeight });
  // The headline is drawn last, on top of the other lines.
  const lines = spec.lines.toReversed();
  const data = (): uPlot.AlignedData => [
    points.map(({ at }) => at),
    ...lines.map(({ key }) => points.map((point) => point[key])),
  ];
  const warning = translucent("var(--warn-solid)", 16);
  const fill = theme === "dark" ? 14 : 9;
  const options: uPlot.Options = {
    ...size(),
    ms: 1,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: {
      y: false,
      drag: { x: false, y: false },
      points: { size: (_plot, index) => (lines[index - 1]?.limit ? 0 : 7) },
    },
    scales: {
      x: { range: (_plot, first, last) => [first, last] },
      y: { range: () => [0, axisTop(spec, points)] },
    },
    axes: axes(element, spec),
    series: [{}, ...lines.map((line) => series(line, line === spec.lines[0] ? fill : 0))],
    hooks: {
      drawClear: [(plot) => shade(plot, points, warning)],
      setCursor: [(plot) => plot.over.matches(":hover") && onSelect(plot.cursor.idx ?? null)],
    },
  };
  const plot = new uPlot(options, data(), element);
  plot.over.addEventListener("mouseleave", () => onSelect(null));
  const observer = new ResizeObserver(() => plot.setSize(size()));
  observer.observe(element);
  return {
    show(next) {
      points = next;
      plot.setData(data());
    },
    select(index) {
      if (index === (plot.cursor.idx ?? null)) return;
      const point = points[index ?? -1];
      plot.setCursor(point ? { left: plot.valToPos(point.at, "x"), top: 0 } : { left: -10, top: -10 }, false);
    },
    destroy() {
      observer.disconnect();
      plot.destroy();
    },
  };
}
