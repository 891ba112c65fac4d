// Mirrors crates/dashboard/src/actions.

export type ServiceAction = "scale" | "restart" | "rollback" | "promote" | "abort" | "run";

export type Action =
  | { action: "scale"; service: string; replicas: number }
  | { action: Exclude<ServiceAction, "scale">; service: string }
  | { action: "rollbackStack"; stack: string; release: number }
  | { action: "drain" | "activate"; node: string }
  | { action: "moveVolume"; volume: string; node: string; target: string }
  | { action: "cancelMove"; volume: string; node: string };

export interface Offered {
  stack: string | null;
  replicas: number | null;
  actions: ServiceAction[];
}

export interface Target {
  id: string;
  name: string;
}

export type Effect = "pending" | "start" | "restart" | "replace" | "move" | "stop";

export interface TaskChange {
  name: string;
  effect: Effect;
  from: string | null;
  to: string | null;
  reason: string | null;
}

export interface ObjectDiff {
  name: string;
  action: "added" | "changed" | "removed";
  changes: { key: string; before: string | null; after: string | null; hidden: boolean }[];
}

export interface Preview {
  revision: string;
  command: string;
  notes: string[];
  interrupted: string[];
  diffs: ObjectDiff[];
  tasks: TaskChange[];
  counts: Partial<Record<Effect, number>>;
}
