import { useView } from "./live";

/** Returns whether the node is in a swarm, or undefined until the cluster state has loaded. */
export function useInSwarm(): boolean | undefined {
  return useView({ view: "inSwarm" }).data;
}
