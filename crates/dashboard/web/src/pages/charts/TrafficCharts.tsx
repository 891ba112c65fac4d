import { useView } from "../../api";
import { ChartGroup, useRange } from "./ChartGroup";
import { formatNumber } from "./scale";
import type { ChartSpec, TrafficKey } from "./types";

const empty = "No requests in this period";
const rate = { format: (value: number) => `${formatNumber(value)}/s`, floor: 1, empty };

const CHARTS: ChartSpec<TrafficKey>[] = [
  { title: "Requests", lines: [{ key: "requests", label: "All", color: "var(--chart-2)" }], ...rate },
  {
    title: "Errors",
    lines: [
      { key: "serverErrors", label: "5xx", color: "var(--danger-solid)" },
      { key: "clientErrors", label: "4xx", color: "var(--chart-4)" },
    ],
    ...rate,
  },
  {
    title: "Latency",
    lines: [
      { key: "p95", label: "p95", color: "var(--chart-1)" },
      { key: "p50", label: "p50", color: "var(--chart-2)" },
      { key: "p99", label: "p99", color: "var(--chart-5)" },
    ],
    format: (ms) => (ms < 1000 ? `${formatNumber(ms)} ms` : `${formatNumber(ms / 1000)} s`),
    floor: 1,
    empty,
  },
];

/** The requests to the routes of the cluster, or of the stack or service with the name `id`. */
export function TrafficCharts({ source }: { source: { kind: "cluster" } | { kind: "stack" | "service"; id: string } }) {
  const [range] = useRange();
  const result = useView({ view: "traffic", source, range });
  return <ChartGroup title="Traffic" hint="Through the proxies of all nodes" result={result} charts={CHARTS} />;
}
