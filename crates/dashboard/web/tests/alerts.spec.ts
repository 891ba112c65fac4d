import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { type Cluster, expect, IDLE, IMAGE, test, waitUntil } from "./support";

const firing = (page: Page) => page.getByRole("table", { name: "Firing alerts" }).locator("tbody tr");

/** Creates a backup target on host 1, and returns its directory. */
async function createTarget(cluster: Cluster, name: string): Promise<string> {
  const directory = join(cluster.dir, name);
  await cluster.orca("backup", "target", "create", "--node=host1", name, directory);
  cluster.defer(() => cluster.orca("backup", "target", "rm", "--force", name));
  return directory;
}

test.describe("as the deployer of one stack", () => {
  test.use({ role: "tenant" });

  test.beforeEach(async ({ cluster, unique, defer }) => {
    const hook = unique("hook");
    await cluster.orca("alert", "target", "create", "--no-test", hook, "http://127.0.0.1:9/");
    defer(() => cluster.orca("alert", "target", "rm", hook));
    await cluster.orca("alert", "delay", "1s");
    defer(() => cluster.orca("alert", "delay", "1m"));
  });

  test("a failing backup target appears without the volumes of other stacks", async ({ page, cluster, unique }) => {
    const target = unique("nas");
    await rm(await createTarget(cluster, target), { recursive: true });
    const other = unique("other");
    for (const stack of [other, "sandbox"]) {
      await cluster.deployOnLastNode(stack, { "x-orca-backup": { target } });
      await expect(cluster.orca("backup", "create", `${stack}_data`)).rejects.toThrow();
    }

    await page.goto("/alerts");
    await expect(firing(page)).toHaveText([new RegExp(`Backup target ${target} is failing`)]);
    await expect(firing(page)).not.toContainText(other);
  });

  test("the alerts of its backup and standby appear, and no others", async ({ page, cluster, unique, defer }) => {
    const target = unique("nas");
    await createTarget(cluster, target);

    const other = unique("other");
    const volume = { "x-orca-backup": { target, before: "exit 3" }, "x-orca-standby": { interval: "1m" } };
    for (const stack of ["sandbox", other]) {
      await cluster.deployOnLastNode(stack, volume);
      await expect(cluster.orca("backup", "create", `${stack}_data`)).rejects.toThrow();
    }

    const host = cluster.host(2);
    const healthcheck = { test: "false", interval: "200ms", retries: 1 };
    const project = JSON.stringify({ services: { web: { image: IMAGE, command: IDLE, healthcheck } } });
    await host.orcaWithInput(project, "compose", "-p", "sandbox", "-f", "-", "up", "--detach");
    defer(() => host.orcaWithInput(project, "compose", "-p", "sandbox", "-f", "-", "down"));

    await waitUntil("the admin has all alerts", async () => {
      const listed = await cluster.orca("alert", "ls");
      return [`backup of volume ${other}_data`, "On host2: "].every((text) => listed.includes(text));
    });
    await page.goto("/alerts");
    await expect(firing(page).filter({ hasText: /The backup of volume sandbox_data .*failed/ })).toHaveCount(1);
    await expect(firing(page).filter({ hasText: /The standby .*volume sandbox_data/ })).toHaveCount(1);
    await expect(firing(page)).toHaveCount(2);
  });
});
