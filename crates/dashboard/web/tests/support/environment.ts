// The paths and settings of a test run. docs/internals/testing.md describes the environment variables.

import { existsSync } from "node:fs";
import { delimiter, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

export const REPOSITORY = fileURLToPath(new URL("../../../../..", import.meta.url));

/** The directory for screenshots, daemon logs and the results of failed tests. */
export const OUTPUT = join(REPOSITORY, "target/dashboard-tests");

/** How long a test waits for any one condition. */
export const TIMEOUT_MS = 1000 * Number(process.env.ORCA_TEST_TIMEOUT ?? 90);

export function orcaBinary(): string {
  const path = process.env.ORCA_TEST_BINARY;
  if (!path) throw new Error("ORCA_TEST_BINARY is not set: run the tests with `make test-dashboard`");
  return resolve(path);
}

export function chromium(): string {
  const candidates = (process.env.PATH ?? "").split(delimiter).map((dir) => join(dir, "chromium"));
  const path = candidates.find(existsSync);
  if (!path) throw new Error("chromium is not on the PATH: install Debian's chromium package");
  return path;
}

/** Returns an environment in which `orca` ignores the developer's own contexts. */
export function clientEnvironment(configDir: string, variables: Record<string, string>): NodeJS.ProcessEnv {
  return { PATH: process.env.PATH, HOME: configDir, ORCA_CONFIG: configDir, NO_COLOR: "1", ...variables };
}
