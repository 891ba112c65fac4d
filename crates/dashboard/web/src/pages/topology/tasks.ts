import type { Health, ServiceSummary, TopologyTask } from "../../api/generated";

export interface Task {
  id: string;
  /** Such as `shop_web.2`. The replacement of a replicated task has the same name. */
  name: string;
  service: string;
  health: Health;
  state: string;
  outdated: boolean;
}

/** Converts tasks from the compact form in which they are sent. */
export function expandTasks(tasks: TopologyTask[], services: ServiceSummary[]): Task[] {
  return tasks.map(([id, index, name, health, state, outdated]) => {
    const service = services[index]?.name ?? "";
    return { id, name, service, health, state, outdated };
  });
}

export const hasProblem = ({ health }: { health: Health }) => health === "failing" || health === "degraded";
