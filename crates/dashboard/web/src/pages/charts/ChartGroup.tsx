import type { ViewState } from "../../api";
import type { MetricsRange } from "../../api/generated";
import { Callout, ErrorState, Grid, plural, Segmented, useQueryParam } from "../../components";
import { Chart } from "./Chart";
import type { ChartSpec, Series } from "./types";
import "./charts.css";

const RANGES: { value: MetricsRange; label: string }[] = [
  { value: "15m", label: "15 min" },
  { value: "1h", label: "1 h" },
  { value: "6h", label: "6 h" },
  { value: "24h", label: "24 h" },
];

/** The time range that all charts of a page share. */
export function useRange(): [MetricsRange, (range: string) => void] {
  const [name, setName] = useQueryParam("range", "15m");
  return [RANGES.find(({ value }) => value === name)?.value ?? "15m", setName];
}

/** Nodes store one sample a minute, and take more only while a chart reads them. */
function describeResolution(seconds: number): string {
  if (seconds >= 60) return `averages over ${Math.round(seconds / 60)} min`;
  return `averages over 1 min, and over ${seconds} s while this page is open`;
}

/** The number of missing nodes whose reasons are shown. */
const MAX_REASONS = 3;

interface Props<K extends string> {
  title: string;
  hint: string;
  result: ViewState<Series<K>>;
  charts: ChartSpec<K>[];
}

/** A row of charts over the same samples, with the choice of a time range. */
export function ChartGroup<K extends string>({ title, hint, result: { data, error }, charts }: Props<K>) {
  const [range, setRange] = useRange();
  if (error && !data) return <ErrorState title={`Cannot load the ${title.toLowerCase()}`} message={error.message} />;

  const points = data?.points ?? [];
  const missing = data?.missing ?? [];
  const reasons = missing.slice(0, MAX_REASONS).map(({ node, reason }) => `${node}: ${reason}.`);
  return (
    <section class="charts" aria-label={title}>
      <div class="charts-header">
        <h2>{title}</h2>
        <p class="muted small">
          {hint}
          {data && ` · ${describeResolution(data.interval)}`}
          {points.some(({ partial }) => partial) && " · shaded periods lack a node"}
        </p>
        <Segmented label={`Time range of ${title.toLowerCase()}`} value={range} options={RANGES} onChange={setRange} />
      </div>
      {missing.length > 0 && (
        <Callout tone="warn" title={`No data from ${plural(missing.length, "node")}`}>
          {reasons.join(" ")}
        </Callout>
      )}
      {/* Four charts form two rows of two. */}
      <Grid min={charts.length === 4 ? 420 : 300}>
        {charts.map((spec) => (
          <Chart key={spec.title} spec={spec} points={points} />
        ))}
      </Grid>
    </section>
  );
}
