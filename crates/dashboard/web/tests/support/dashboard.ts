import { spawn } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, createServer, type Server } from "node:net";
import { join, resolve } from "node:path";
import { pipeline } from "node:stream";
import type { Page } from "@playwright/test";
import type { Cluster } from "./cluster";
import { clientEnvironment, orcaBinary } from "./environment";
import type { Host } from "./host";
import { hasExited, waitForExit, waitUntil } from "./process";

/** A tenant is a deployer that reads only the stack `sandbox`. */
export type Role = "admin" | "deployer" | "tenant" | "viewer";

export interface DashboardOptions {
  role?: Role;
  /** The number of the host that the dashboard connects to. */
  host?: number;
}

/** A running `orca dashboard`. */
export interface Dashboard {
  /** The origin, without a trailing slash. */
  url: string;
  /** The first link that was printed. `signIn` leaves its token unused. */
  loginUrl: string;
  /** Returns a link with a new token. */
  newLink(): Promise<string>;
  signIn(page: Page): Promise<void>;
  stop(): Promise<void>;
}

/** Forwards a loopback port to the daemon's TLS port, which is in another network namespace than the browser. */
async function forwardTlsPort(host: Host): Promise<Server> {
  const server = createServer({ noDelay: true }, async (socket) => {
    socket.on("error", () => socket.destroy());
    const args = [`--net=${await host.netns()}`, "busybox", "nc", "127.0.0.1", "2376"];
    const relay = spawn("nsenter", args, { stdio: ["pipe", "pipe", "ignore"] });
    pipeline(socket, relay.stdin, () => relay.kill());
    pipeline(relay.stdout, socket, () => relay.kill());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server;
}

/** Starts a dashboard, which is stopped after the test. */
export async function launchDashboard(cluster: Cluster, options: DashboardOptions = {}): Promise<Dashboard> {
  const { role = "admin", host = 1 } = options;
  const relay = role === "admin" ? undefined : await forwardTlsPort(cluster.host(host));
  const variables: Record<string, string> = relay
    ? {
        ORCA_HOST: `tcp://127.0.0.1:${(relay.address() as AddressInfo).port}`,
        ORCA_TLS_VERIFY: "1",
        ORCA_CERT_PATH: join(cluster.dir, role),
      }
    : { ORCA_HOST: cluster.host(host).socket };
  const assets = process.env.ORCA_TEST_ASSETS ? ["--assets", resolve(process.env.ORCA_TEST_ASSETS)] : [];
  const command = [orcaBinary(), "dashboard", "--no-open", "--listen", "127.0.0.1:0", ...assets];
  // setpriv ends the dashboard if the test process is killed.
  const child = spawn("setpriv", ["--pdeathsig", "KILL", ...command], {
    env: clientEnvironment(cluster.dir, variables),
  });
  let output = "";
  let errors = "";
  child.stdout.on("data", (data) => {
    output += data;
  });
  child.stderr.on("data", (data) => {
    errors += data;
  });
  const stop = async () => {
    child.kill("SIGKILL");
    relay?.close();
    await waitForExit(child);
  };
  cluster.defer(stop);

  const links = () => output.match(/^http:\/\/\S+(?=\n)/gm) ?? [];
  const waitForLink = async (index: number) => {
    await waitUntil("the dashboard prints a link", async () => hasExited(child) || links()[index]);
    const link = links()[index];
    if (!link) throw new Error(`orca dashboard exited: ${errors}`);
    return link;
  };
  const newLink = () => {
    child.stdin.write("\n");
    return waitForLink(links().length);
  };
  const signIn = async (page: Page) => {
    await page.goto(await newLink());
    await page.locator("nav").first().waitFor({ state: "attached" });
  };
  const loginUrl = await waitForLink(0);
  return { url: new URL(loginUrl).origin, loginUrl, newLink, signIn, stop };
}
