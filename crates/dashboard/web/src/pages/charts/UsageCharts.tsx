import { useView } from "../../api";
import { formatBytes } from "../../components";
import { ChartGroup } from "./ChartGroup";
import { formatNumber } from "./scale";
import type { ChartSpec, UsageKey } from "./types";

function charts(used: string, limit: string): ChartSpec<UsageKey>[] {
  const empty = "No container was running";
  const limitLine = { label: limit, color: "var(--text-muted)", limit: true };
  return [
    {
      title: "CPU",
      lines: [
        { key: "cpu", label: used, color: "var(--chart-1)" },
        { key: "cpuLimit", ...limitLine },
      ],
      format: (cores) => `${formatNumber(cores * 100)}%`,
      floor: 0.02,
      empty,
    },
    {
      title: "Memory",
      lines: [
        { key: "memory", label: used, color: "var(--chart-3)" },
        { key: "memoryLimit", ...limitLine },
      ],
      format: formatBytes,
      floor: 2 ** 20,
      binary: true,
      empty,
    },
  ];
}

const CONTAINER_CHARTS = charts("Used", "Limit");
const NODE_CHARTS = charts("Containers", "Capacity");

interface Source {
  kind: "stack" | "service" | "task" | "container" | "node";
  /** The name of a stack or service, or else the full ID. */
  id: string;
  node?: string;
}

/** The CPU and memory usage of an object's containers. */
export function UsageCharts({ source: { kind, id } }: { source: Source }) {
  const result = useView({ view: "usage", source: { kind, id } });
  return (
    <ChartGroup
      title="Resource usage"
      hint="100% is one CPU"
      result={result}
      charts={kind === "node" ? NODE_CHARTS : CONTAINER_CHARTS}
    />
  );
}
