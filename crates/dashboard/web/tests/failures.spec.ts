import type { Page } from "@playwright/test";
import { expect, expectAccessible, test, waitUntil } from "./support";

const region = (page: Page, name: string) => page.getByRole("region", { name, exact: true });

const problem = (page: Page, name: string) =>
  region(page, "Needs attention")
    .getByRole("listitem")
    .filter({ has: page.getByRole("heading", { name }) });

/** Records the page's notices, which disappear after a few seconds. Reading them fails if the page was reloaded. */
async function recordNotices(page: Page): Promise<() => Promise<string>> {
  const notices = await page.evaluateHandle(() => {
    const seen = new Set<string>();
    new MutationObserver(() => {
      for (const text of document.body.textContent?.match(/(Reconnected|The leader changed) to [^.]+/g) ?? [])
        seen.add(text);
    }).observe(document.body, { subtree: true, childList: true, characterData: true });
    return seen;
  });
  return () => notices.evaluate((seen) => [...seen].join("\n"));
}

test.describe("failures", { tag: "@disruptive" }, () => {
  test("a daemon restart is announced, and the page catches up", async ({ page, cluster, unique }) => {
    const [removed, created] = [unique("removed"), unique("created")];
    await cluster.createService(removed, ["--constraint=node.labels.missing==true"]);
    await expect(problem(page, removed)).toBeVisible();
    const notices = await recordNotices(page);

    await cluster.host(1).killDaemon();
    await expect(region(page, "Connection")).toContainText("The daemon is unreachable");
    await cluster.remove("service", removed, 2);
    await expect(problem(page, removed), "the last known state stays").toBeVisible();
    await expectAccessible(page);

    await cluster.host(1).startDaemon();
    await expect.poll(notices).toContain("Reconnected");
    await expect(region(page, "Connection")).toBeEmpty();
    await expect(problem(page, removed)).toHaveCount(0);
    await cluster.waitForManagers();
    await cluster.createService(created, ["--constraint=node.labels.missing==true"]);
    await expect(problem(page, created)).toBeVisible();

    await page.reload();
    await expect(problem(page, created)).toBeVisible();
    expect(await region(page, "Notifications").textContent()).not.toContain("Reconnected");
  });

  test("a new leader and a lost quorum are announced", async ({ page, cluster, startDashboard }) => {
    // An election may happen at any time, so connect again unless the page shows the expected leader.
    const { leader, follower, notices } = await waitUntil("the dashboard is connected to a follower", async () => {
      const leader = await cluster.leader();
      const follower = cluster.host((leader.number % 3) + 1);
      await (await startDashboard({ host: follower.number })).signIn(page);
      const notices = await recordNotices(page);
      const shown = await page.getByText(/^Leader: /).textContent();
      return shown?.includes(leader.name) ? { leader, follower, notices } : undefined;
    });
    const third = cluster.host((follower.number % 3) + 1);

    await leader.killDaemon();
    await expect.poll(notices).toMatch(new RegExp(`The leader changed to (${follower.name}|${third.name})`));
    await expect(problem(page, "The quorum is at risk")).toContainText(`reconnect ${leader.name}.`);

    await third.killDaemon();
    await expect(region(page, "Connection")).toContainText("1 of 3 managers can be reached, and 2 are needed");
    await expect(region(page, "Connection")).toContainText("This page shows the last known state.");
    await expect(page.getByRole("link", { name: /^Managers/ })).toContainText(/Unknown.*No leader/);

    await third.startDaemon();
    await leader.startDaemon();
    await expect(problem(page, "The quorum is at risk")).toHaveCount(0);
    await expect(region(page, "Connection")).toBeEmpty();
    await expect.poll(notices).toContain("Reconnected");
  });

  test("a node failure appears in the overview and the topology", async ({ page, context, cluster, unique, defer }) => {
    const [movable, pinned] = [unique("movable"), unique("pinned")];
    const allow = async (node: string) => {
      const update = (flag: string) =>
        waitUntil(`${node} is updated`, () => cluster.orca("node", "update", flag, node));
      await update(`--label-add=${movable}=true`);
      defer(() => update(`--label-rm=${movable}`));
    };
    await allow("host3");
    await cluster.createService(movable, [`--constraint=node.labels.${movable}==true`]);
    await cluster.createService(pinned, ["--constraint=node.hostname==host3"]);
    const topology = await context.newPage();
    await topology.goto("/topology");
    const task = (node: string, name: string) => region(topology, node).getByRole("link", { name });
    await expect(task("host3", `${movable}.1 running`)).toBeVisible();
    await expect(task("host3", `${pinned}.1 running`)).toBeVisible();
    await allow("host2");

    await cluster.host(3).powerOff();
    await expect(region(topology, "host3").getByText("Down", { exact: true })).toBeVisible();
    await expect(task("host2", `${movable}.1 running`)).toBeVisible();
    await expect(task("host3", movable)).toHaveCount(0);
    await expect(problem(page, "Node host3 is down")).toContainText("it stopped sending heartbeats");
    await expect(problem(page, pinned)).toBeVisible();
    await expect(problem(page, movable)).toHaveCount(0);

    await cluster.host(3).powerOn();
    await expect(task("host3", `${pinned}.1 running`)).toBeVisible();
    await expect(problem(page, "Node host3 is down")).toHaveCount(0);
    await expect(problem(page, pinned)).toHaveCount(0);
  });
});
