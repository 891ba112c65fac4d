// Mirrors `views/nodes.rs` and `views/per_node.rs`.

import type { NodeSummary, TaskRow } from "../../api/cluster";

export interface NodeRow extends NodeSummary {
  labels: Record<string, string>;
}

export interface NodeDetail {
  node: NodeRow;
  platform: string;
  joinedAt: number | null;
  engineLabels: Record<string, string>;
  generic: Record<string, number>;
  volumes: number;
  tasks: TaskRow[];
}

export interface NodeTarget {
  id: string;
  name: string;
  local: boolean;
  down: boolean;
}
