// Mirrors `views/topology.rs`.

import type { Health, NodeSummary, ServiceSummary } from "../../api/cluster";

/** A tuple, because there are thousands. `service` is an index into `services`. `slot` is empty in a global service. */
export type TopologyTask = [
  id: string,
  service: number,
  slot: string,
  health: Health,
  state: string,
  outdated: boolean,
];

export interface Topology {
  services: ServiceSummary[];
  nodes: { node: NodeSummary; tasks: TopologyTask[] }[];
  /** The tasks that have no node yet. */
  unassigned: TopologyTask[];
}
