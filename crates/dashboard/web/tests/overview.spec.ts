import type { Page } from "@playwright/test";
import type { Overview } from "../src/api/generated";
import { expect, expectAccessible, test } from "./support";
import { IMAGE } from "./support/cluster";
import { rewriteView } from "./support/views";

function problem(page: Page, name: string) {
  const heading = page.getByRole("heading", { name });
  return page.getByRole("region", { name: "Needs attention" }).getByRole("listitem").filter({ has: heading });
}

test("explains failing and pending services, and links to them", async ({ page }) => {
  await expect(problem(page, "mailer")).toContainText(/exit/);
  await expect(problem(page, "trainer")).toContainText("node.labels.gpu");
  await expect(problem(page, "trainer").getByRole("link", { name: "View task" })).toHaveAttribute(
    "href",
    /^\/tasks\/\w{25}$/,
  );
  await expect(problem(page, "shop_web")).toHaveCount(0);
  await expect(page.getByRole("link", { name: /^Managers/ })).toContainText("3 / 3");
  await expect(page.getByRole("region", { name: "Capacity" })).toContainText(/of [\d.]+ CPUs reserved/);

  await problem(page, "trainer").getByRole("link", { name: "Service trainer" }).click();
  await expect(page).toHaveURL("/services/trainer");
});

test("shows a new problem and its event, and removes the problem once it is solved", async ({
  page,
  cluster,
  unique,
}) => {
  const name = unique("stuck");
  await cluster.createService(name, ["--constraint", "node.labels.zone==moon"]);
  await expect(problem(page, name)).toContainText("moon");
  await expect(page.getByRole("region", { name: "Recent events" })).toContainText(name);

  await cluster.orca("service", "update", "--detach", "--constraint-rm", "node.labels.zone==moon", name);
  await expect(problem(page, name)).toHaveCount(0);
});

test("reports a route whose container never listens on its port", async ({ page, cluster, unique }) => {
  const name = unique("deaf");
  await cluster.createService(name, [`--route=host=${name}.test,target=81`, "--update-progress-deadline=3s"]);
  await expect(problem(page, name)).toContainText("listen on 0.0.0.0:81", { timeout: 30_000 });
});

test("explains a release that crashed and was rolled back", async ({ page, cluster, unique }) => {
  const stack = unique("crash");
  const file = (script: string) =>
    JSON.stringify({
      services: {
        web: {
          image: IMAGE,
          init: true,
          command: ["sh", "-c", script],
          deploy: { update_config: { order: "start-first", failure_action: "rollback", monitor: "3s" } },
        },
      },
    });
  await cluster.deploy(stack, file("exec sleep 999"));
  const history = () => cluster.orca("stack", "history", "--format={{.Status}}", stack);
  await expect.poll(history, { timeout: 60_000 }).toContain("succeeded");
  await cluster.deploy(stack, file("echo '<b>KeyError</b>: DATABASE_URL' >&2; exit 3"));

  const rollback = problem(page, `The update of ${stack}_web failed and was rolled back`);
  await expect(rollback).toContainText(`service ${stack}_web failed: it exited with code 3`);
  await expect(rollback).toContainText("<b>KeyError</b>: DATABASE_URL");
  await expect(rollback.getByRole("row", { name: `${stack}_web` })).toContainText(/1 of 1 serving\s*release 1/);
  await expectAccessible(page);

  await rollback.getByRole("link", { name: "Output of the failed task" }).click();
  await expect(page).toHaveURL(/\/tasks\/\w{25}\/logs$/);
  await expect(page.getByText("<b>KeyError</b>: DATABASE_URL").first()).toBeVisible();
});

test("suggests a first command on an empty node", async ({ page }) => {
  await rewriteView<Overview>(page, "overview", (overview) => ({
    ...overview,
    swarm: false,
    problems: [],
    events: [],
    services: { ok: 0, total: 0 },
  }));
  await page.goto("/");
  await expect(page.getByText("Nothing needs attention")).toBeVisible();
  await expectAccessible(page);

  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.getByRole("button", { name: "Copy command" }).click();
  await expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toBe("orca up -d");
});
