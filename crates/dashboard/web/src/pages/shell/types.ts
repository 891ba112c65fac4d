// Mirrors crates/dashboard/src/shell.rs.

export interface ShellRequest {
  node: string;
  container: string;
  command: string;
  user: string;
}

/** The browser adds the states without data. */
export type ShellEvent =
  | { state: "idle" | "connecting" | "closed" }
  | { state: "running"; command: string }
  | { state: "exited"; code: number }
  | { state: "failed"; message: string };
