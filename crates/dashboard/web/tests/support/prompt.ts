// Drives the prompt of the `cluster` program (chaos-tests/testkit), which owns the hosts' namespaces.
// Playwright runs tests in other processes than the setup, so the prompt is shared over a Unix socket.

import { type ChildProcess, spawn } from "node:child_process";
import { closeSync, openSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { connect, createServer, type Server } from "node:net";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";
import { orcaBinary, TIMEOUT_MS } from "./environment";
import { hasExited, waitForExit, waitUntil } from "./process";

const PROMPT = "> ";
const DAEMON_FLAGS = ["--log", "info", "--no-demo-image", "-H", "tcp://0.0.0.0:2376", "--tlsverify"];

export class Prompt {
  private readonly child: ChildProcess;
  private readonly server: Server;
  private readonly transcript: string;
  private offset = 0;
  private queue: Promise<string> = Promise.resolve("");

  /** Starts three managers, or one manager and one worker. */
  constructor(dir: string, hosts: 2 | 3 = 3) {
    // The program removes the cluster when its input closes. With its own session and a file for its output, it can
    // do so even after this process was killed.
    this.transcript = join(dir, "transcript");
    const output = openSync(this.transcript, "a");
    const args = ["up", String(hosts), "--orca", orcaBinary(), "--", ...DAEMON_FLAGS];
    const program = join(dirname(orcaBinary()), "cluster");
    this.child = spawn(program, args, { stdio: ["pipe", output, output], detached: true });
    closeSync(output);
    // `response` reports an early exit, with the program's output.
    this.child.stdin?.on("error", () => {});
    this.server = createServer((socket) => {
      socket.on("error", () => socket.destroy());
      socket.once("data", async (line) => socket.end(await this.execute(String(line))));
    }).listen(join(dir, "prompt.sock"));
  }

  /** Waits for the next prompt and returns the output before it. */
  async response(): Promise<string> {
    const read = async () => {
      const exited = hasExited(this.child);
      const output = (await readFile(this.transcript, "utf8")).slice(this.offset);
      return (exited || output.endsWith(PROMPT)) && output;
    };
    const output = await waitUntil("the cluster program responds", read, 4 * TIMEOUT_MS);
    if (hasExited(this.child)) throw new Error(`the cluster program exited:\n${output}`);
    this.offset += output.length;
    return output.slice(0, -PROMPT.length).trim();
  }

  /** Removes the cluster. */
  async close(): Promise<void> {
    this.server.close();
    this.child.stdin?.end();
    await waitForExit(this.child);
  }

  private execute(line: string): Promise<string> {
    this.queue = this.queue.then(() => {
      this.child.stdin?.write(`${line}\n`);
      return this.response().catch(String);
    });
    return this.queue;
  }
}

/** Runs a command at the prompt of the cluster in `dir`, and returns its output. */
export function sendCommand(dir: string, line: string): Promise<string> {
  const socket = connect(join(dir, "prompt.sock"));
  socket.write(line);
  return text(socket);
}

/** Extracts the hosts' API sockets from the output of `hosts`, or from the program's greeting. */
export function parseSockets(output: string): string[] {
  return output.match(/unix:\/\/\S+/g) ?? [];
}
