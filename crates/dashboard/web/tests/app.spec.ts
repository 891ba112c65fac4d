// The parts that all pages share.

import type { WebSocketRoute } from "@playwright/test";
import type { ServiceSummary } from "../src/api/generated";
import { expect, expectAccessible, test } from "./support";
import { multiply, rewriteView } from "./support/views";

test("follows the system theme until one is chosen, and applies the choice before the application loads", async ({
  page,
}) => {
  const DARK = "rgb(13, 15, 19)";
  const body = page.locator("body");
  await page.emulateMedia({ colorScheme: "dark" });
  await expect(body).toHaveCSS("background-color", DARK);
  await page.emulateMedia({ colorScheme: "light" });
  await expect(body).not.toHaveCSS("background-color", DARK);

  await page.getByRole("button", { name: "Dark theme" }).click();
  await expect(body).toHaveCSS("background-color", DARK);
  await page.route("**/assets/main-*.js", (route) => route.abort());
  await page.reload();
  await expect(body).toHaveCSS("background-color", DARK);
});

test("skips to the content and jumps to a service by keyboard", async ({ page }) => {
  await page.goto("/no/such/page");
  await expect(page).toHaveTitle("Page not found · Orca");
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("main")).toBeFocused();

  const opener = page.getByRole("button", { name: "Jump to" });
  await opener.press("/");
  await expect(page.getByRole("combobox", { name: "Jump to" })).toBeFocused();
  await expectAccessible(page);
  await page.keyboard.press("Escape");
  await expect(opener).toBeFocused();

  await page.keyboard.press("Control+k");
  await page.getByRole("combobox", { name: "Jump to" }).fill("service shop_");
  await expect(page.getByRole("option", { selected: true })).toContainText("shop_api");
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("Enter");
  await expect(page).toHaveTitle("shop_web · Orca");
  await expect(page.getByRole("main")).toBeFocused();
});

test("jumps to the service of a host name, and to a task by its short ID", async ({ page, cluster }) => {
  async function jump(text: string, label: string) {
    await page.getByRole("button", { name: "Jump to" }).click();
    await page.getByRole("combobox", { name: "Jump to" }).fill(text);
    await expect(page.getByRole("option", { selected: true })).toContainText(label);
    await page.keyboard.press("Enter");
  }

  await jump("shop.test/api", "Route");
  await expect(page).toHaveTitle("shop_api · Orca");

  const tasks = await cluster.orca("service", "ps", "--filter=desired-state=shutdown", "--format={{.ID}}", "shop_web");
  await jump(tasks.slice(0, 12), "shop_web.");
  await expect(page.getByText("This task has been replaced")).toBeVisible();
});

test("navigates with the menu on a phone", async ({ page }) => {
  await page.setViewportSize({ width: 390, height: 844 });
  await page.getByRole("button", { name: "Open menu" }).click();
  const menu = page.getByRole("dialog", { name: "Menu" });
  await expect(menu).toContainText("admin");
  await expectAccessible(page);
  await menu.getByRole("link", { name: "Topology" }).click();
  await expect(menu).toHaveCount(0);
  await expect(page).toHaveTitle("Topology · Orca");
});

test("sorts, pages and filters 5,000 rows, and keeps that in the URL", async ({ page }) => {
  await rewriteView<ServiceSummary[]>(page, "services", (rows) =>
    multiply(rows, 5000, (row, n) => ({ ...row, id: `id${n}`, name: `row-${n}` })),
  );
  await page.goto("/services");
  const names = page.getByRole("link", { name: /^row-/ });
  await expect(names).toHaveCount(50);
  await page.getByRole("columnheader").first().getByRole("button").click();
  await expect(names.first()).toHaveText("row-5000");
  await page.getByRole("button", { name: "Next page" }).click();
  await page.reload();
  await expect(names.first()).toHaveText("row-4950");

  await page.getByRole("searchbox").fill("ROW-12");
  await expect(page.getByText("1–50 of 111")).toBeVisible();
  await page.getByRole("searchbox").fill("row-0");
  await page.getByRole("button", { name: "Clear filters" }).click();
  await expect(page.getByText("1–50 of 5,000")).toBeVisible();
});

test("keeps the last state while it is disconnected, and then recovers", async ({ page }) => {
  let online = true;
  let current: WebSocketRoute | undefined;
  await page.routeWebSocket(/\/api\/live/, (socket) => {
    current = socket;
    return online ? socket.connectToServer() : socket.close();
  });
  await page.goto("/");
  const capacity = page.getByRole("region", { name: "Capacity" });
  await expect(capacity).toBeVisible();

  online = false;
  await current?.close();
  await expect(page.getByText("Disconnected from the dashboard")).toBeVisible();
  await expect(capacity).toBeVisible();
  await page.getByRole("link", { name: "Topology" }).click();
  await expect(page.getByText("Waiting for the connection")).toBeVisible();

  online = true;
  await expect(page.getByRole("region", { name: "host1" })).toBeVisible();
  await expect(page.getByText("Disconnected from the dashboard")).toHaveCount(0);
});

test("keeps the navigation working when a page fails to render", async ({ page }) => {
  await rewriteView(page, "overview", () => ({}));
  // The fixtures fail a test that reports an error.
  await page.addInitScript(() => addEventListener("error", (event) => event.preventDefault()));
  await page.goto("/");
  await expect(page.getByText("Cannot display this page")).toBeVisible();
  await page.getByRole("link", { name: "Topology" }).click();
  await expect(page.getByRole("region", { name: "host1" })).toBeVisible();
});
