// Mirrors `views/services` and `spec`. Times and durations are milliseconds.

import type { Health, ServiceSummary, TaskRow } from "../../api/cluster";

export interface ServiceRow extends ServiceSummary {
  /** The first few routes and published ports. */
  endpoints: string[];
  endpointCount: number;
  nextRun: number | null;
}

export interface ServiceDetail extends ServiceSummary {
  /** The image with its digest, if it is pinned. */
  imageReference: string;
  createdAt: number | null;
  virtualIps: Address[];
  ports: Port[];
  hasRoutes: boolean;
  /** The first few current tasks, starting with those that need attention. */
  tasks: TaskRow[];
  /** Includes ended tasks. */
  taskCount: number;
  rollout: Rollout | null;
  canary: Canary | null;
  schedule: Schedule | null;
}

export interface Address {
  network: string | null;
  address: string;
}

export interface Port {
  hostIp: string | null;
  published: number | null;
  target: number;
  protocol: string;
  /** Whether every node accepts connections, rather than only the nodes of the tasks. */
  ingress: boolean;
}

export interface Rollout {
  state: "updating" | "paused" | "completed" | "rollback_started" | "rollback_paused" | "rollback_completed";
  message: string;
  startedAt: number | null;
  completedAt: number | null;
  /** The number of replicas that are ready with the current spec. */
  updated: number;
  total: number;
  /** The first replicas, in slot order. */
  replicas: { task: string; name: string; health: Health; state: string; outdated: boolean }[];
}

export interface Canary {
  phase: "starting" | "observing" | "waiting" | "inconclusive" | "promoted" | "failed" | "aborted";
  reason: string;
  observedSince: number | null;
  /** Null once the canary has been promoted or rejected. */
  trial: CanaryTrial | null;
  evidence: Evidence[];
}

export interface CanaryTrial {
  ready: number;
  replicas: number;
  /** In percent. */
  weight: number;
  duration: number | null;
  minRequests: number;
  maxErrorRate: number;
  maxLatencyIncrease: number;
}

export interface Evidence {
  version: "stable" | "canary";
  requests: number;
  errors: number;
  errorRate: number;
  clientErrors: number;
  clientErrorRate: number;
  mean: string;
  p95: string;
}

export interface Schedule {
  expression: string;
  overlap: string;
  paused: boolean;
  nextRun: number | null;
  lastSuccess: number | null;
  missed: number;
  skipped: number;
  /** Newest first. */
  runs: Run[];
}

export interface Run {
  number: number;
  state: "queued" | "running" | "succeeded" | "failed" | "timed out" | "cancelled" | "missed";
  exitCode: number | null;
  message: string;
  manual: boolean;
  startedAt: number | null;
  finishedAt: number | null;
  /** The task whose logs best explain the result. */
  task: string | null;
}

export interface Setting {
  key: string;
  value: string;
  hidden: boolean;
}

export interface Change {
  key: string;
  before: string | null;
  after: string | null;
  hidden: boolean;
}

export interface Spec {
  settings: Setting[];
  /** Null if the service has no previous spec. */
  changes: Change[] | null;
}
