// Mirrors `views/stacks.rs` and `views/releases.rs`.

import type { Health } from "../../api/cluster";
import type { Change, ServiceRow } from "../services/types";

export interface StackRow {
  name: string;
  /** A project comes from `orca up`, and has no releases. */
  kind: "stack" | "project";
  /** The health and the status are those of the least healthy service. */
  health: Health;
  status: string;
  serviceCount: number;
  running: number;
  desired: number;
  endpoints: string[];
  endpointCount: number;
  updatedAt: number | null;
}

export interface StackDetail extends StackRow {
  hasRoutes: boolean;
  services: ServiceRow[];
}

export type Action = "added" | "changed" | "removed";

export interface Release {
  number: number;
  at: number | null;
  actor: string;
  rollbackOf: number | null;
  /** The changes from the previous release. Null if that release is no longer kept. */
  changes: { service: string; action: Action; keys: string[] }[] | null;
}

export interface ObjectDiff {
  kind: "service" | "network";
  name: string;
  action: Action;
  changes: Change[];
}
