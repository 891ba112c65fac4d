// Mirrors crates/dashboard/src/logs and crates/dashboard/src/views/log_sources.rs.

export interface LogSource {
  kind: "stack" | "service" | "task" | "container";
  id: string;
  node?: string;
}

export interface LogRequest {
  source: LogSource;
  search?: string;
  regex: boolean;
  since?: string;
  until?: string;
  stream?: string;
  only?: string;
}

export interface Label {
  key: string;
  name: string;
  node: string;
  running: boolean;
}

export interface Entry {
  /** RFC 3339 with nine fractional digits, which sorts as text. */
  time: string;
  text: string;
  stderr?: boolean;
  truncated?: boolean;
  styles?: [offset: number, sgr: string][];
  marks?: [start: number, end: number][];
}

export interface LogStatus {
  containers: Label[];
  readers: Record<string, { state: "loading" | "live" | "ended" | "unreachable" | "unreadable"; message?: string }>;
  omitted: number;
  error: string | null;
}

export interface Batch {
  chunks: { container: Label; lines: Entry[] }[];
  positions: Record<string, unknown>;
  dropped: number;
  older: string | null;
  status: LogStatus | null;
}

export interface LogSources {
  stacks: string[];
  services: string[];
}
