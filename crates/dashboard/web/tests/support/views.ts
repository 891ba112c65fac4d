import type { Page } from "@playwright/test";

/** Rewrites a view on its way to the page, for data that the test cluster cannot produce. Call it before `goto`. */
export async function rewriteView<T>(page: Page, view: string, rewrite: (data: T) => T): Promise<void> {
  await page.routeWebSocket(/\/api\/live/, (browser) => {
    const server = browser.connectToServer();
    const ids = new Set<number>();
    browser.onMessage((message) => {
      const { subscribe } = JSON.parse(String(message));
      if (subscribe?.query.view === view) ids.add(subscribe.id);
      server.send(message);
    });
    server.onMessage((message) => {
      const { id, data } = JSON.parse(String(message));
      browser.send(ids.has(id) && data ? JSON.stringify({ id, data: rewrite(data) }) : message);
    });
  });
}

/** Returns `count` variations of the first item. */
export function multiply<T>([first]: T[], count: number, vary: (item: T, number: number) => T): T[] {
  return first ? Array.from({ length: count }, (_, index) => vary(first, index + 1)) : [];
}
