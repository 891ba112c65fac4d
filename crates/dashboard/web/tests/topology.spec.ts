import type { Page } from "@playwright/test";
import type { Topology, TopologyTask } from "../src/api/generated";
import { expect, expectAccessible, expectNoOverflow, HOSTILE, test } from "./support";
import { multiply, rewriteView } from "./support/views";

const node = (page: Page, name: string) => page.getByRole("region", { name, exact: true });
const task = (page: Page, host: string, name: string) => node(page, host).getByRole("link", { name });

test("shows tasks on their nodes, and keeps the highlight and the filter in the URL", async ({ page }) => {
  await page.goto("/topology");
  const database = task(page, "host2", "shop_db.1 running");
  const trainer = task(page, "Unassigned", "trainer.1 pending");
  await page.getByRole("button", { name: "shop_db" }).click();
  await page.reload();
  await expect(trainer).toHaveAttribute("data-dimmed", "true");
  await expect(database).toHaveAttribute("data-dimmed", "false");
  await expectAccessible(page);

  await page.getByRole("searchbox").fill("shop_db");
  await expect(page).toHaveURL("/topology?service=shop_db&q=shop_db");
  await expect(page.getByRole("heading", { level: 2 })).toHaveText(["host2"]);
  await database.click();
  await expect(page.getByRole("heading", { level: 1 })).toContainText("shop_db.1");
});

test("names the tasks of projects and global services as their service's page does", async ({
  page,
  cluster,
  unique,
}) => {
  const global = unique("everywhere");
  await cluster.createService(global, ["--mode=global", "--constraint=node.hostname==host1"]);
  await cluster.waitForReplicas(global, 1);

  for (const service of ["blog", global]) {
    await page.goto(`/topology?q=${service}`);
    const link = node(page, "host1").getByRole("link", { name: service });
    const name = await link.getAttribute("data-name");
    await link.click();
    await expect(page).toHaveTitle(`${name} · Orca`);
  }
});

test("animates a task that a rollout moves to another node", async ({ page, cluster, unique }) => {
  const name = unique("mover");
  await page.emulateMedia({ reducedMotion: "no-preference" });
  await cluster.createService(name, ["--constraint", "node.hostname==host1"]);
  await page.goto("/topology");
  await expect(task(page, "host1", `${name}.1 running`)).toBeVisible();
  // Marks animated elements, because an animation may end before the test sees it.
  await page.evaluate(() => {
    const animate = Element.prototype.animate;
    Element.prototype.animate = function (...args) {
      this.setAttribute("data-was-animated", "");
      return animate.apply(this, args);
    };
  });

  const move = ["--constraint-rm", "node.hostname==host1", "--constraint-add", "node.hostname==host2"];
  await cluster.orca("service", "update", "--detach", ...move, name);
  await expect(task(page, "host2", `${name}.1 running`)).toHaveAttribute("data-was-animated");
  await expect(task(page, "host1", name)).toHaveCount(0);
});

test("shows 5,000 tasks as squares that the arrow keys move between", async ({ page }) => {
  const tasksOf = (host: number) =>
    Array.from(
      { length: 50 },
      (_, index): TopologyTask => [`t${host}-${index + 1}`, 0, `web.${index + 1}`, "healthy", "running", false],
    );
  await rewriteView<Topology>(page, "topology", ({ nodes, services }) => ({
    services: multiply(services, 1, (service) => ({ ...service, name: "web" })),
    nodes: multiply(nodes, 100, ({ node }, n) => ({
      node: { ...node, id: `n${n}`, name: `n${n}`, health: n === 70 ? ("failing" as const) : ("healthy" as const) },
      tasks: tasksOf(n),
    })),
    unassigned: [],
  }));
  await page.goto("/topology");
  await expect(page.locator("a.task-mark")).toHaveCount(5000);
  await expect(page.locator("h2").first(), "the failing node comes first").toHaveText("n70");

  await page.locator('[href="/nodes/n1"]').press("Tab");
  await page.keyboard.press("End");
  await page.keyboard.press("ArrowLeft");
  await expect(page.locator('[href="/tasks/t1-49"]')).toBeFocused();
  await expect(page.locator("[role=tooltip]")).toContainText("web.49");
  await page.keyboard.press("Tab");
  await expect(page.locator('[href="/nodes/n2"]')).toBeFocused();
});

test("shows HTML and control characters in a long node name as text", async ({ page }) => {
  const name = `${HOSTILE}\u202e\x1b[31m${"x".repeat(5000)}`;
  await rewriteView<Topology>(page, "topology", (topology) => ({
    ...topology,
    nodes: multiply(topology.nodes, 1, ({ node, tasks }) => ({ node: { ...node, name }, tasks })),
  }));
  await page.setViewportSize({ width: 390, height: 844 });
  await page.goto("/topology");
  await expect(page.getByRole("heading", { name: HOSTILE })).toContainText("\\u202e\\x1b[31mxxx");
  await expectNoOverflow(page);
});
