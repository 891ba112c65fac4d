import type { Page } from "@playwright/test";
import type { Overview } from "../src/api/generated";
import { expect, expectAccessible, test } from "./support";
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
