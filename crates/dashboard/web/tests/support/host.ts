import { clientEnvironment, orcaBinary } from "./environment";
import { run, waitUntil } from "./process";
import { sendCommand } from "./prompt";

/** The cluster's heartbeat timeout. It is long so that a busy machine does not cause node failures. */
export const HEARTBEAT = "60s";

/** One node of the test cluster. */
export class Host {
  readonly name: string;
  /** Whether the current test has injected a fault. */
  hadFault = false;
  private state: "running" | "killed" | "off" = "running";

  constructor(
    private readonly dir: string,
    readonly number: number,
    readonly socket: string,
  ) {
    this.name = `host${number}`;
  }

  /** Runs `orca` as an admin and returns its standard output. Throws if it fails. */
  orca(...args: string[]): Promise<string> {
    return this.orcaWithInput("", ...args);
  }

  orcaWithInput(input: string, ...args: string[]): Promise<string> {
    return run(orcaBinary(), args, clientEnvironment(this.dir, { ORCA_HOST: this.socket }), input);
  }

  /** Returns the path of the host's network namespace, which changes when the host is powered on. */
  netns(): Promise<string> {
    return sendCommand(this.dir, `netns ${this.number}`);
  }

  /** Runs a program in the host's network namespace. */
  async exec(program: string, ...args: string[]): Promise<string> {
    return run("nsenter", [`--net=${await this.netns()}`, program, ...args]);
  }

  /** Sends HTTP requests to the host's proxy, and returns their status codes. */
  async request(hostHeader: string, path = "/", count = 1): Promise<number[]> {
    const flags = ["-sS", "--noproxy", "*", "-H", `Host: ${hostHeader}`, "-w", "%{http_code}\n"];
    const urls = Array.from({ length: count }, () => ["-o", "/dev/null", `http://127.0.0.1${path}`]);
    return (await this.exec("curl", ...flags, ...urls.flat())).trim().split("\n").map(Number);
  }

  /** Kills the daemon. Its containers keep running, and the node counts as ready until `HEARTBEAT` has passed. */
  killDaemon(): Promise<void> {
    return this.transition("kill", "killed");
  }

  startDaemon(): Promise<void> {
    return this.transition("start", "running");
  }

  /** Kills all processes of the host. Shortens the heartbeat first, so that the node is soon reported as down. */
  async powerOff(): Promise<void> {
    await this.setHeartbeat("8s");
    await this.transition("cut", "off");
  }

  powerOn(): Promise<void> {
    return this.transition("boot", "running");
  }

  /** Starts the host or its daemon if a test left it stopped. */
  async restore(): Promise<void> {
    if (this.state === "off") await this.powerOn();
    if (this.state === "killed") await this.startDaemon();
  }

  async setHeartbeat(duration: string): Promise<void> {
    await waitUntil("the heartbeat is set", () => this.orca("swarm", "update", "--dispatcher-heartbeat", duration));
  }

  private async transition(command: string, state: Host["state"]): Promise<void> {
    this.hadFault = true;
    const error = await sendCommand(this.dir, `${command} ${this.number}`);
    if (error) throw new Error(`cannot ${command} ${this.name}: ${error}`);
    this.state = state;
  }
}
