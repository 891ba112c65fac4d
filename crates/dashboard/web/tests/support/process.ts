import { type ChildProcess, execFile } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { TIMEOUT_MS } from "./environment";

/** Runs a program and returns its standard output. The error for a failure includes its standard error. */
export function run(program: string, args: string[], env = process.env, input = ""): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { env, timeout: 2 * TIMEOUT_MS, killSignal: "SIGKILL", maxBuffer: 64 << 20 } as const;
    const child = execFile(program, args, options, (error, stdout) => (error ? reject(error) : resolve(stdout)));
    // The program may exit without reading its input.
    child.stdin?.on("error", () => {}).end(input);
  });
}

export function hasExited(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null;
}

export async function waitForExit(child: ChildProcess): Promise<void> {
  if (!hasExited(child)) await once(child, "exit");
}

/** Polls until `probe` returns something other than `false` or `undefined` without throwing, and returns that. */
export async function waitUntil<T>(
  what: string,
  probe: () => Promise<T | false | undefined>,
  timeoutMs = TIMEOUT_MS,
): Promise<T> {
  const deadline = performance.now() + timeoutMs;
  for (let delayMs = 10; ; delayMs = Math.min(2 * delayMs, 400)) {
    let cause: unknown;
    try {
      const value = await probe();
      if (value !== false && value !== undefined) return value;
    } catch (error) {
      cause = error;
    }
    if (performance.now() > deadline) throw new Error(`timed out waiting until ${what}`, { cause });
    await sleep(delayMs);
  }
}
