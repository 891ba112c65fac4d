import { AxeBuilder } from "@axe-core/playwright";
import { type BrowserContext, expect, type Page } from "@playwright/test";

/** Returns a list that collects uncaught errors, CSP violations, native dialogs and requests to other hosts. */
export async function collectProblems(context: BrowserContext): Promise<string[]> {
  const problems: string[] = [];
  const checkHost = (url: string) => {
    if (!["", "127.0.0.1", "localhost"].includes(new URL(url).hostname)) problems.push(`request to ${url}`);
  };
  context.on("request", (request) => checkHost(request.url()));
  context.on("page", (page) => page.on("websocket", (socket) => checkHost(socket.url())));
  context.on("weberror", (error) => problems.push(`page error: ${error.error().stack ?? error.error()}`));
  context.on("dialog", (dialog) => {
    if (dialog.type() !== "beforeunload") problems.push(`${dialog.type()} dialog: ${dialog.message()}`);
    return dialog.accept();
  });
  context.on("console", (message) => {
    if (message.text().startsWith("CSP violation")) problems.push(message.text());
  });
  await context.addInitScript(() => {
    document.addEventListener("securitypolicyviolation", (event) => {
      console.error(`CSP violation: ${event.violatedDirective} blocked ${event.blockedURI} in ${event.sourceFile}`);
    });
  });
  return problems;
}

/** Waits until the page has a title and nothing on it is loading. */
export async function waitForContent(page: Page): Promise<void> {
  await page.waitForFunction(() => document.querySelector("h1") && !document.querySelector('[aria-busy="true"]'));
}

/** Checks the page with axe's default rules: WCAG 2.1 A and AA, and best practices. */
export async function expectAccessible(page: Page, rules?: string[]): Promise<void> {
  const violations = async () => {
    // Legacy mode does not open a second page for each check. It only skips cross-origin frames.
    const axe = new AxeBuilder({ page }).setLegacyMode().options({ resultTypes: ["violations"] });
    const results = await (rules ? axe.withRules(rules) : axe).analyze();
    return results.violations.flatMap(({ id, nodes }) =>
      nodes.map((node) => `${id}: ${node.target}: ${node.failureSummary}`),
    );
  };
  // A live update can replace elements while axe reads them.
  await expect.poll(violations, `accessibility of ${page.url()}`).toEqual([]);
}

/** Checks that the page does not scroll sideways. */
export async function expectNoOverflow(page: Page): Promise<void> {
  const overflow = () =>
    page.locator("html, main").evaluateAll((all) => Math.max(...all.map((it) => it.scrollWidth - it.clientWidth)));
  await expect.poll(overflow, `horizontal overflow of ${page.url()}, in pixels`).toBe(0);
}
