// Mirrors `views/tasks.rs`.

import type { TaskRow } from "../../api/cluster";
import type { Address } from "../services/types";

export interface TaskDetail extends TaskRow {
  stack: string | null;
  /** Whether the container runs on a node that is not down. */
  running: boolean;
  addresses: Address[];
  healthCheck: "none" | "starting" | "healthy" | "unhealthy";
  oomKilled: boolean;
  startedAt: number | null;
  finishedAt: number | null;
  /** The other tasks of the same replica, newest first. */
  history: TaskRow[];
}
