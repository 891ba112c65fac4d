import type { Locator, Page } from "@playwright/test";
import { expect, expectAccessible, test } from "./support";

const chart = (page: Page, name: string) => page.getByRole("figure", { name, exact: true });
const lastIndex = async (figure: Locator) => Number(await figure.getByRole("slider").getAttribute("max"));

test("usage is charted against the limits, and a new dashboard shows it after the tasks have ended", async ({
  page,
  cluster,
  unique,
  startDashboard,
}) => {
  const name = unique("busy");
  await cluster.createService(
    name,
    ["--replicas=2", "--limit-cpu=0.05", "--limit-memory=32M"],
    ["sh", "-c", "trap exit TERM; while :; do :; done"],
  );
  await page.goto(`/services/${name}`);
  const [cpu, memory] = [chart(page, "CPU"), chart(page, "Memory")];
  await expect(cpu.getByRole("definition")).toHaveText([/[1-9].*%$/, /^10% /]);
  await expect(memory.getByRole("definition")).toHaveText([/[KM]iB$/, /^64 MiB /]);
  await expect(cpu.locator("canvas")).toBeVisible();
  const usage = page.getByRole("region", { name: "Resource usage" });
  await expect(usage).toContainText("averages over 1 min, and over 5 s while this page is open");
  await expectAccessible(page);

  await cluster.host(1).orca("service", "scale", `${name}=0`);
  await expect(cpu.getByRole("definition").first()).toHaveText("–");
  const later = await startDashboard();
  await later.signIn(page);
  await page.goto(`${later.url}/services/${name}`);
  await expect(cpu.locator("canvas")).toBeVisible();

  await page.getByRole("button", { name: "24 h" }).click();
  await expect(page).toHaveURL(/range=24h/);
  await expect.poll(() => lastIndex(cpu)).toBe(287);
  await expect(usage).toContainText("averages over 5 min");
  const slider = cpu.getByRole("slider");
  await slider.press("Home");
  await expect(slider).toHaveAttribute("aria-valuetext", /Used –/);
  await page.setViewportSize({ width: 360, height: 800 });
  await expect.poll(async () => (await cpu.locator("canvas").boundingBox())?.width).toBeLessThan(360);
});

test.describe("viewer", () => {
  test.use({ role: "viewer" });

  test("traffic includes the requests to another node's proxy", async ({ page, cluster }) => {
    await page.goto("/services/shop_web");
    const value = async (name: string, line: number) =>
      Number.parseFloat(await chart(page, name).getByRole("definition").nth(line).innerText());
    await expect(async () => {
      await cluster.host(2).request("shop.test", "/missing", 5);
      expect(await value("Requests", 0)).toBeGreaterThan(0);
      expect(await value("Errors", 1)).toBeGreaterThan(0);
      expect(await value("Latency", 0)).toBeGreaterThan(0);
    }).toPass();
  });
});

test("a node that does not respond is named until it is back", { tag: "@disruptive" }, async ({ page, cluster }) => {
  await page.goto("/routes");
  const traffic = page.getByRole("region", { name: "Traffic" });
  await expect(traffic).toBeVisible();
  await cluster.host(3).killDaemon();
  await expect(traffic).toContainText(/No data from 1 node\s*host3/);
  await cluster.host(3).startDaemon();
  await expect(traffic).not.toContainText("No data from");
  await expect(traffic).toContainText("shaded periods lack a node");
});
