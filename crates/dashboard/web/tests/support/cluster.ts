import { HEARTBEAT, Host } from "./host";
import { waitUntil } from "./process";
import { parseSockets, sendCommand } from "./prompt";

/** An image with BusyBox that every node has. */
export const IMAGE = "busybox:1.37";

/** Text that runs a script if a page treats it as HTML. */
export const HOSTILE = "<img src=x onerror=alert(1)>";

/** A command that does nothing, and exits as soon as it is stopped. */
export const IDLE = ["sh", "-c", "trap exit TERM; sleep 86400 & wait"];

/** One test's handle on the shared cluster of three managers. */
export class Cluster {
  private readonly cleanups: (() => unknown)[] = [];

  private constructor(
    /** The directory with the prompt's socket and the users' certificates. */
    readonly dir: string,
    readonly hosts: Host[],
  ) {}

  static async attach(dir = process.env.ORCA_TEST_CLUSTER): Promise<Cluster> {
    if (!dir) throw new Error("ORCA_TEST_CLUSTER is not set: the global setup has not run");
    const sockets = parseSockets(await sendCommand(dir, "hosts"));
    const hosts = sockets.map((socket, index) => new Host(dir, index + 1, socket));
    return new Cluster(dir, hosts);
  }

  /** Returns host 1, 2 or 3. */
  host(number: number): Host {
    const host = this.hosts[number - 1];
    if (!host) throw new Error(`the cluster has no host ${number}`);
    return host;
  }

  /** Runs `orca` on host 1. */
  orca(...args: string[]): Promise<string> {
    return this.host(1).orca(...args);
  }

  leader(): Promise<Host> {
    return waitUntil("the cluster has a leader", async () => {
      const list = (host: Host) => host.orca("node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}");
      const nodes = await Promise.any(this.hosts.map(list));
      return this.hosts.find((host) => nodes.includes(`${host.name} Leader`));
    });
  }

  /** Creates a service without waiting for its tasks. It is removed after the test. */
  async createService(name: string, flags: string[] = [], command = IDLE): Promise<void> {
    const grace = flags.some((flag) => flag.startsWith("--stop-grace-period")) ? [] : ["--stop-grace-period=1s"];
    this.defer(() => this.remove("service", name));
    await this.orca("service", "create", "--detach", "--name", name, ...grace, ...flags, IMAGE, ...command);
  }

  /** Deploys or updates a stack without waiting for its tasks. It is removed after the test. */
  async deploy(stack: string, yaml: string): Promise<void> {
    this.defer(() => this.remove("stack", stack));
    await this.host(1).orcaWithInput(yaml, "stack", "deploy", "--detach", "-c", "-", stack);
  }

  /** Deploys a service `db` on host 1, whose volume `data` has these settings. No other node is left for a standby. */
  async deployOnLastNode(stack: string, volume: object): Promise<void> {
    const label = (flag: string, host: string) => this.orca("node", "update", flag, host);
    const file = (replicas: number) => {
      const deploy = { replicas, placement: { constraints: [`node.labels.${stack}==1`] } };
      const db = { image: IMAGE, command: IDLE, volumes: ["data:/data"], deploy };
      return JSON.stringify({ services: { db }, volumes: { data: volume } });
    };

    this.defer(() => this.remove("volume", `${stack}_data`));
    this.defer(() => label(`--label-rm=${stack}`, "host1"));
    for (const host of ["host1", "host2"]) await label(`--label-add=${stack}=1`, host);
    await this.deploy(stack, file(0));
    await label(`--label-rm=${stack}`, "host2");
    await this.deploy(stack, file(1));
    await this.waitForReplicas(`${stack}_db`, 1);
  }

  /** Waits until the service wants and runs exactly `count` tasks. */
  async waitForReplicas(service: string, count: number): Promise<void> {
    await waitUntil(`${service} has ${count} replicas`, async () => {
      const lines = await this.orca("service", "ls", "--format", "{{.Name}} {{.Replicas}} .");
      return lines.split("\n").some((line) => line.startsWith(`${service} ${count}/${count} `));
    });
  }

  /** Waits until every host sees three ready and reachable managers. */
  async waitForManagers(): Promise<void> {
    for (const host of this.hosts) {
      await waitUntil(`${host.name} sees all managers`, async () => {
        const nodes = await host.orca("node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}");
        return nodes.match(/^Ready.* (Leader|Reachable)$/gm)?.length === this.hosts.length;
      });
    }
  }

  /** Removes an object if it exists, and retries while it is in use. */
  async remove(kind: "service" | "stack" | "secret" | "config" | "network" | "volume", name: string, host = 1) {
    await waitUntil(`${kind} ${name} is removed`, async () => {
      const names = await this.host(host).orca(kind, "ls", "--format", "{{.Name}}");
      return !names.split("\n").includes(name) || this.host(host).orca(kind, "rm", name);
    });
  }

  /** Registers a function that runs after the test. The last one registered runs first. */
  defer(cleanup: () => unknown): void {
    this.cleanups.push(cleanup);
  }

  /** Repairs the test's faults, and then runs all its cleanup functions. */
  async cleanUp(): Promise<void> {
    if (this.hosts.some((host) => host.hadFault)) {
      for (const host of this.hosts) await host.restore();
      await this.host(1).setHeartbeat(HEARTBEAT);
      await this.waitForManagers();
    }
    const errors: unknown[] = [];
    for (const cleanup of this.cleanups.splice(0).reverse()) {
      try {
        await cleanup();
      } catch (error) {
        errors.push(error);
      }
    }
    if (errors.length > 0) throw errors[0];
  }
}
