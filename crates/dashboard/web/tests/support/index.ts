// The fixtures that all specs use.

import { randomBytes } from "node:crypto";
import { test as base, expect } from "@playwright/test";
import { collectProblems } from "./checks";
import { Cluster } from "./cluster";
import { type Dashboard, type DashboardOptions, launchDashboard, type Role } from "./dashboard";

export { expectAccessible, expectNoOverflow, waitForContent } from "./checks";
export { HOSTILE, IDLE, IMAGE } from "./cluster";
export type { Host } from "./host";
export { waitUntil } from "./process";
export { type Cluster, type Dashboard, expect, type Role };

interface Fixtures {
  /** The role that `page` is signed in with. Set it with `test.use`. */
  role: Role;
  cluster: Cluster;
  /** The dashboard that `page` is signed in to. It is connected to host 1, and runs for one test. */
  dashboard: Dashboard;
  /** Starts another dashboard, which is stopped after the test. */
  startDashboard: (options?: DashboardOptions) => Promise<Dashboard>;
  /** Returns a name that no other test uses. */
  unique: (prefix: string) => string;
  /** Registers a function that runs after the test. */
  defer: (cleanup: () => unknown) => void;
}

export const test = base.extend<Fixtures>({
  role: ["admin", { option: true }],
  // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's dependencies from this pattern.
  cluster: async ({}, use) => {
    const cluster = await Cluster.attach();
    await use(cluster);
    await cluster.cleanUp();
  },
  // biome-ignore lint/correctness/noEmptyPattern: as above.
  unique: ({}, use) => use((prefix) => `${prefix}-${randomBytes(3).toString("hex")}`),
  defer: ({ cluster }, use) => use((cleanup) => cluster.defer(cleanup)),
  startDashboard: ({ cluster }, use) => use((options) => launchDashboard(cluster, options)),
  dashboard: async ({ startDashboard, role }, use) => use(await startDashboard({ role })),
  baseURL: ({ dashboard }, use) => use(dashboard.url),
  context: async ({ context }, use) => {
    const problems = await collectProblems(context);
    await use(context);
    expect(problems, "problems in the browser").toEqual([]);
  },
  page: async ({ page, dashboard }, use) => {
    await dashboard.signIn(page);
    await use(page);
  },
});
