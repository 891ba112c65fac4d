import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test as base, expect, expectAccessible, IDLE, IMAGE } from "./support";
import { Cluster } from "./support/cluster";
import { HEARTBEAT } from "./support/host";
import { Prompt } from "./support/prompt";

// Each test has its own hosts: host 1 is a manager, and host 2, with the dashboard, is not in a swarm.
const test = base.extend({
  cluster: async ({ cluster: shared }, use) => {
    const dir = await mkdtemp(join(tmpdir(), "orca-dashboard-"));
    shared.defer(() => rm(dir, { recursive: true }));
    const prompt = new Prompt(dir, 2);
    shared.defer(() => prompt.close());
    await prompt.response();
    const cluster = await Cluster.attach(dir);
    await cluster.host(1).setHeartbeat(HEARTBEAT);
    await cluster.host(2).orca("swarm", "leave");
    await cluster.host(2).orca("load", "-i", join(shared.dir, "image.tar"));
    await use(cluster);
    await cluster.cleanUp();
  },
  dashboard: async ({ startDashboard }, use) => use(await startDashboard({ host: 2 })),
});

test("a single node shows its project, and swarm features after `swarm init`", async ({ page, cluster }) => {
  const [host, main] = [cluster.host(2), page.getByRole("main")];
  await expect(main).toContainText("Not in a swarm");
  await expect(main).toContainText("No services yet");
  const web = { image: IMAGE, command: IDLE, ports: ["80"], volumes: ["data:/data"], stop_grace_period: "1s" };
  const project = { name: "solo", services: { web }, volumes: { data: {} } };
  await host.orcaWithInput(JSON.stringify(project), "compose", "-f", "-", "up", "--detach");
  await host.orca("compose", "-p", "solo", "restart", "web");

  await page.goto("/services/solo-web");
  const port = (await host.orca("port", "solo-web-1", "80")).trim().split(":").at(-1);
  await expect(page.getByRole("table", { name: "Published ports" })).toContainText(`${port}solo-web-1`);
  await expect(main).not.toContainText("Exit code");

  await page.goto("/volumes");
  await expect(main).toContainText("solo_data");
  await expect(main).not.toContainText("Cluster volumes");
  await page.goto("/networks");
  await expect(main).toContainText("solo_default");
  await expect(main).not.toContainText("Cluster networks");

  await page.goto("/nodes/host2");
  await expect(main).toContainText("Node host2 (manager)");
  await expect(page.getByRole("button", { name: "Drain" })).toBeHidden();
  await host.orca("swarm", "init", "--advertise-addr", "eth0");
  await expect(page.getByRole("button", { name: "Drain" })).toBeVisible();
});

test("a node that becomes a worker drops its overview and shows its containers", async ({ page, cluster }) => {
  const [host, main] = [cluster.host(2), page.getByRole("main")];
  await expect(main).toContainText("Not in a swarm");
  const token = await cluster.orca("swarm", "join-token", "--quiet", "worker");
  const address = await cluster.orca("node", "inspect", "--format={{.ManagerStatus.Addr}}", "host1");
  await host.orca("swarm", "join", "--token", token.trim(), address.trim());
  await expect(main).toContainText("Only a manager can show the overview");
  await expectAccessible(page);

  await host.orca("create", "--init", "--network=none", "--name=later", IMAGE, ...IDLE);
  await page.getByRole("link", { name: "View containers" }).click();
  await page.getByRole("link", { name: "later" }).click();
  await page.getByRole("link", { name: "Shell" }).click();
  await expect(main).toContainText("The container is not running");
  await host.orca("start", "later");
  await page.getByRole("button", { name: "Start shell" }).click();
  await expect(main).toContainText("Running sh");
});
