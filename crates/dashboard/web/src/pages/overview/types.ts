// Mirrors `views/overview`.

import type { EventRow, Reserved, Why } from "../../api/cluster";

export interface Problem {
  /** Stays the same for as long as the object needs attention. */
  key: string;
  severity: "critical" | "warning" | "info";
  kind: "quorum" | "node" | "service" | "certificate";
  /** The name of the service, the ID of the node, or the host of the certificate. Empty for the quorum. */
  target: string;
  title: string;
  why: Why;
}

export interface Count {
  ok: number;
  total: number;
}

export interface Overview {
  /** False for a single node that is not in a swarm. */
  swarm: boolean;
  leader: string | null;
  /** The most urgent first. */
  problems: Problem[];
  omittedProblems: number;
  nodes: Count;
  managers: Count;
  services: Count;
  tasks: Count;
  stacks: number;
  /** Of the nodes that are ready and not drained. */
  cpu: Reserved;
  memory: Reserved;
  /** The newest first. */
  events: EventRow[];
}
