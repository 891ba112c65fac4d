import { expectAccessible, expectNoOverflow, test } from "./support";
import { DESKTOP, PAGES, PHONE, visit } from "./support/pages";

for (const [area, pages] of Object.entries(PAGES)) {
  test(`${area}: pages are accessible in both themes and fit a phone`, async ({ page, cluster }) => {
    for (const [name, path] of Object.entries(pages)) {
      await test.step(name, async () => {
        await page.setViewportSize(DESKTOP);
        await page.emulateMedia({ colorScheme: "light" });
        await visit(page, cluster, path);
        await expectAccessible(page);

        // A theme changes only colours.
        await page.emulateMedia({ colorScheme: "dark" });
        await expectAccessible(page, ["color-contrast", "link-in-text-block"]);

        await page.setViewportSize(PHONE);
        await expectNoOverflow(page);
        // The phone layout hides labels, and makes some content scroll.
        await expectAccessible(page, ["button-name", "link-name", "scrollable-region-focusable"]);
      });
    }
  });
}
