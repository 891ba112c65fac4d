export { TrafficCharts } from "./TrafficCharts";
export { UsageCharts } from "./UsageCharts";
