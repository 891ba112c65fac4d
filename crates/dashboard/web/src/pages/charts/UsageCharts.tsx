import { useView } from "../../api";
import type { MetricsSource } from "../../api/generated";
import { formatBytes } from "../../components";
import { ChartGroup, useRange } from "./ChartGroup";
import { formatNumber } from "./scale";
import type { ChartSpec, UsageKey } from "./types";

const LIMIT = { color: "var(--text-muted)", limit: true };
const BYTES = { format: formatBytes, floor: 2 ** 20, binary: true };
const BYTE_RATE = { format: (bytes: number) => `${formatBytes(bytes)}/s`, floor: 2 ** 10, binary: true };

function charts(limit: string, empty: string): ChartSpec<UsageKey>[] {
  const limitLine = { label: limit, ...LIMIT };
  return [
    {
      title: "CPU",
      lines: [
        { key: "cpu", label: "Used", color: "var(--chart-1)" },
        { key: "cpuLimit", ...limitLine },
      ],
      format: (cores) => `${formatNumber(cores * 100)}%`,
      floor: 0.02,
      empty,
    },
    {
      title: "Memory",
      lines: [
        { key: "memory", label: "Used", color: "var(--chart-3)" },
        { key: "memoryLimit", ...limitLine },
      ],
      ...BYTES,
      empty,
    },
    {
      title: "Network I/O",
      lines: [
        { key: "received", label: "Received", color: "var(--chart-2)" },
        { key: "sent", label: "Sent", color: "var(--chart-4)" },
      ],
      ...BYTE_RATE,
      empty,
    },
    {
      title: "Disk I/O",
      lines: [
        { key: "written", label: "Written", color: "var(--chart-5)" },
        { key: "read", label: "Read", color: "var(--chart-2)" },
      ],
      ...BYTE_RATE,
      empty,
    },
  ];
}

const CONTAINER_CHARTS = charts("Limit", "No usage recorded in this period");
const NODE_CHARTS: ChartSpec<UsageKey>[] = [
  ...charts("Capacity", "No data"),
  {
    title: "Disk space",
    lines: [
      { key: "disk", label: "Used", color: "var(--chart-4)" },
      { key: "diskLimit", label: "Capacity", ...LIMIT },
    ],
    ...BYTES,
    empty: "No data",
  },
];

/** The resource usage of a node, or of an object's containers. */
export function UsageCharts({ source }: { source: MetricsSource }) {
  const [range] = useRange();
  const result = useView({ view: "usage", source, range });
  return (
    <ChartGroup
      title="Resource usage"
      hint="100% is one CPU"
      result={result}
      charts={source.kind === "node" ? NODE_CHARTS : CONTAINER_CHARTS}
    />
  );
}
