// Types that several views share. They mirror `views/rows`, `views/why.rs` and `cluster/status.rs`.
// Times are Unix milliseconds.

/** From the least to the most urgent. */
export type Health = "stopped" | "complete" | "healthy" | "starting" | "degraded" | "failing";

export interface TaskRow {
  id: string;
  /** Without the ID suffix, such as `shop_web.2`. */
  name: string;
  serviceId: string;
  service: string;
  nodeId: string | null;
  node: string | null;
  container: string | null;
  image: string;
  health: Health;
  /** The task's state, or a more specific word such as `restarting`, `unhealthy` or `node down`. */
  state: string;
  desired: string;
  /** False for a task that is only kept as history. */
  live: boolean;
  canary: boolean;
  /** Whether the task runs another spec than the service's current one. */
  outdated: boolean;
  /** The error, or the reason why the task waits. */
  message: string | null;
  exitCode: number | null;
  restarts: number;
  /** The number of the scheduled run that the task belongs to. */
  run: number | null;
  createdAt: number | null;
  updatedAt: number | null;
}

export interface ServiceSummary {
  id: string;
  name: string;
  stack: string | null;
  mode: "replicated" | "global" | "replicated-job" | "global-job";
  image: string;
  running: number;
  desired: number;
  health: Health;
  /** A word or two for a badge, such as `running`, `updating` or `awaiting promotion`. */
  status: string;
  updatedAt: number | null;
}

/** In CPUs or in bytes. */
export interface Reserved {
  reserved: number;
  total: number;
}

export interface NodeSummary {
  id: string;
  name: string;
  role: "manager" | "worker";
  state: "ready" | "down" | "unknown";
  availability: "active" | "pause" | "drain";
  manager: "leader" | "reachable" | "unreachable" | null;
  health: Health;
  conditions: { name: string; message: string }[];
  address: string;
  version: string;
  /** Whether the dashboard is connected to this node. */
  local: boolean;
  /** The number of tasks that run or are about to. */
  tasks: number;
  cpu: Reserved;
  memory: Reserved;
}

export interface EventRow {
  version: number;
  at: number | null;
  /** Empty for a change that the managers made. */
  actor: string;
  kind: string;
  action: string;
  id: string;
  name: string;
  /** What changed, such as `replicas 2 → 3`. */
  detail: string;
}

/** The output of `orca why`. Commands in the text are enclosed in backticks. */
export interface Why {
  lines: string[];
  /** Sentences about single tasks. `task` is the ID, and `text` starts with the task's name. */
  items: { task: string; text: string }[];
  /** The number of items that were left out. */
  omitted: number;
}

export interface ConnectionStatus {
  state: "connecting" | "connected" | "unreachable" | "noLeader" | "locked" | "worker" | "rejected";
  title: string;
  /** The cause, and what to do. Empty while connected. */
  message: string;
  /** A recent recovery or leader change. */
  notice: { at: number; message: string } | null;
}
