import { type Cluster, IDLE, IMAGE } from "./cluster";

/** Runs an idle standalone container on host 2, which the dashboard reaches through a tunnel, until the test ends. */
export async function runContainer(cluster: Cluster, name: string, ...flags: string[]) {
  const host = cluster.host(2);
  await host.orca("run", "--detach", "--init", "--network=none", "--name", name, ...flags, IMAGE, ...IDLE);
  cluster.defer(() => host.orca("rm", "--force", name));
  const sh = (script: string) => host.orca("exec", name, "sh", "-c", script);
  return {
    name,
    host,
    path: `/containers/${host.name}/${name}`,
    sh,
    /** Runs a script whose output goes to the container's log. */
    log: (script: string) => sh(`exec >/proc/1/fd/1 2>/proc/1/fd/2; ${script}`),
  };
}
