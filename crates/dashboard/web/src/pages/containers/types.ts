// Mirrors crates/dashboard/src/views/containers.rs.

export interface NodeRef {
  id: string;
  name: string;
}

export interface ContainerRow {
  id: string;
  name: string;
  node: NodeRef;
  image: string;
  state: string;
  health: string;
  exitCode: number | null;
  service: string | null;
  task: string | null;
  ports: string[];
  createdAt: number | null;
}

export interface ContainerList {
  nodes: NodeRef[];
  /** The ID of the listed node, or null if all nodes are listed. */
  selected: string | null;
  canListAll: boolean;
  containers: ContainerRow[];
  missing: { node: string; reason: string }[];
}

export interface ContainerDetail extends ContainerRow {
  command: string;
  user: string | null;
  startedAt: number | null;
  finishedAt: number | null;
  restarts: number;
  oomKilled: boolean;
  error: string | null;
  healthOutput: string | null;
  variables: string[];
  labels: Record<string, string>;
  networks: { name: string; addresses: string[] }[];
  mounts: { kind: string; source: string; target: string; readOnly: boolean }[];
}
