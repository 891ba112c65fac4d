import { ChartLine } from "lucide-preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { formatPercent, Spinner, useTheme } from "../../components";
import type { Plot } from "./plot";
import { formatMoment } from "./scale";
import type { ChartSpec, Line, Point } from "./types";

interface Props<K extends string> {
  spec: ChartSpec<K>;
  points: Point<K>[];
}

function text<K extends string>(spec: ChartSpec<K>, line: Line<K>, point?: Point<K>): string {
  const [value, used] = [point?.[line.key] ?? null, point?.[spec.lines[0].key] ?? null];
  if (value === null) return line.limit && used !== null ? "none" : "–";
  const share = line.limit && used !== null ? ` (${formatPercent(used / value)} used)` : "";
  return spec.format(value) + share;
}

/** A chart with its values as text: the latest ones, or those that the pointer or the keyboard selects. */
export function Chart<K extends string>({ spec, points }: Props<K>) {
  const [selected, select] = useState<number | null>(null);
  const index = Math.min(selected ?? Infinity, points.length - 1);
  const point = points[index];
  const [main] = spec.lines;
  const hasValues = points.some((it) => it[main.key] !== null);
  const description = spec.lines.map((line) => `${line.label} ${text(spec, line, point)}`).join(", ");
  return (
    <figure class="card chart" aria-label={spec.title}>
      <div class="chart-title">
        <h3>{spec.title}</h3>
        {selected !== null && point && <span>{formatMoment(point.at)}</span>}
      </div>
      <dl class="chart-legend">
        {spec.lines.map((line) => (
          <div key={line.key}>
            <dt data-limit={line.limit} style={{ "--line": line.color }}>
              {line.label}
            </dt>
            <dd>{text(spec, line, point)}</dd>
          </div>
        ))}
      </dl>
      {hasValues && point ? (
        <div class="chart-area">
          <Canvas spec={spec} points={points} selected={selected} onSelect={select} />
          <input
            class="sr-only"
            type="range"
            min={0}
            max={points.length - 1}
            value={index}
            aria-label={`${spec.title} history`}
            aria-valuetext={`${formatMoment(point.at)}: ${description}${point.partial ? ", incomplete" : ""}`}
            onFocus={() => select(index)}
            onInput={(event) => select(event.currentTarget.valueAsNumber)}
            onBlur={() => select(null)}
          />
        </div>
      ) : (
        <Placeholder spec={spec} points={points} />
      )}
    </figure>
  );
}

function Placeholder<K extends string>({ spec, points }: Props<K>) {
  const loading = points.length === 0;
  const absent = points.at(-1)?.partial ? "No data" : spec.empty;
  return (
    <div class="chart-area chart-placeholder">
      <p>
        {loading ? <Spinner /> : <ChartLine size={14} />}
        {loading ? "Loading the history" : absent}
      </p>
    </div>
  );
}

interface CanvasProps<K extends string> extends Props<K> {
  selected: number | null;
  onSelect: (index: number | null) => void;
}

function Canvas<K extends string>({ spec, points, selected, onSelect }: CanvasProps<K>) {
  const element = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<Plot<K>>();
  const [failed, setFailed] = useState(false);
  const theme = useTheme();

  useEffect(() => {
    let created: Plot<K> | undefined;
    let mounted = true;
    import("./plot").then(
      ({ createPlot }) => {
        if (!mounted || !element.current) return;
        created = createPlot(element.current, spec, theme, onSelect);
        setPlot(created);
      },
      () => setFailed(true),
    );
    return () => {
      mounted = false;
      created?.destroy();
    };
  }, [spec, theme, onSelect]);
  useEffect(() => plot?.show(points), [plot, points]);
  useEffect(() => plot?.select(selected), [plot, selected]);

  if (failed) return <p class="muted">Cannot load the chart. Reload the page.</p>;
  return <div ref={element} class="chart-canvas" aria-hidden="true" />;
}
