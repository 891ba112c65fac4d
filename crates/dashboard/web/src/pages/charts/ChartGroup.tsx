import type { ViewState } from "../../api";
import { Callout, ErrorState, Grid, plural, Segmented, useQueryParam } from "../../components";
import { Chart } from "./Chart";
import type { ChartSpec, Series } from "./types";
import "./charts.css";

const RANGES = [
  { value: "5m", label: "5m", ms: 300_000 },
  { value: "15m", label: "15m", ms: 900_000 },
  { value: "1h", label: "1h", ms: 3_600_000 },
] as const;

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
  const [name, setName] = useQueryParam("range", "15m");
  const range = RANGES.find(({ value }) => value === name) ?? RANGES[1];
  if (error && !data) return <ErrorState title={`Cannot load the ${title.toLowerCase()}`} message={error.message} />;

  const end = data?.points.at(-1)?.at ?? 0;
  const points = data?.points.filter(({ at }) => end - at <= range.ms) ?? [];
  const missing = data?.missing ?? [];
  const reasons = missing.slice(0, MAX_REASONS).map(({ node, reason }) => `${node}: ${reason}.`);
  return (
    <section class="charts" aria-label={title}>
      <div class="charts-header">
        <h2>{title}</h2>
        <p class="muted small">
          {hint}
          {!!data?.interval && ` · sampled every ${data.interval} s`}
          {points.some(({ partial }) => partial) && " · shaded periods lack a node"}
        </p>
        <Segmented
          label={`Time range of ${title.toLowerCase()}`}
          value={range.value}
          options={[...RANGES]}
          onChange={setName}
        />
      </div>
      {missing.length > 0 && (
        <Callout tone="warn" title={`No data from ${plural(missing.length, "node")}`}>
          {reasons.join(" ")}
        </Callout>
      )}
      <Grid min={300}>
        {charts.map((spec) => (
          <Chart key={spec.title} spec={spec} points={points} />
        ))}
      </Grid>
    </section>
  );
}
