// `make screenshots`: captures every page in both themes and at phone width, and the README's image.

import { join } from "node:path";
import { test } from "./support";
import { OUTPUT, REPOSITORY } from "./support/environment";
import { DESKTOP, PAGES, PHONE, visit } from "./support/pages";

const VARIANTS = [
  { name: "light", colorScheme: "light", viewport: DESKTOP },
  { name: "dark", colorScheme: "dark", viewport: DESKTOP },
  { name: "phone", colorScheme: "light", viewport: PHONE },
] as const;

/** How long the charts collect samples before the first screenshot. */
const TRAFFIC_SECONDS = 45;
/** The time for charts to redraw after a change of theme or size. */
const REDRAW_MS = 300;

test("every page", async ({ page, cluster }) => {
  test.slow();
  await visit(page, cluster, PAGES.stacks.stack);
  for (let second = 0; second < TRAFFIC_SECONDS; second++) {
    await cluster.host(1).request("shop.test", "/", Math.round(20 + 10 * Math.sin(second / 5)));
    await page.waitForTimeout(1000);
  }
  for (const [pageName, path] of Object.values(PAGES).flatMap(Object.entries)) {
    await visit(page, cluster, path);
    for (const { name, colorScheme, viewport } of VARIANTS) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize(viewport);
      await page.waitForTimeout(REDRAW_MS);
      await page.screenshot({ path: join(OUTPUT, `screenshots/${pageName}-${name}.png`), fullPage: true });
    }
  }
});

test("README image", async ({ page, cluster }) => {
  await visit(page, cluster, PAGES.cluster.overview);
  await page.waitForTimeout(REDRAW_MS);
  await page.screenshot({ path: join(REPOSITORY, "docs/images/dashboard.png") });
});
