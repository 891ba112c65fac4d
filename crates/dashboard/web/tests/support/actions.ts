// Steps for the dialogs of actions, and the Compose files that they act on.

import { expect, type Locator, type Page } from "@playwright/test";
import { IDLE, IMAGE } from "./cluster";

export const button = (scope: Page | Locator, name: string) => scope.getByRole("button", { name, exact: true });

/** Presses a button, and returns the dialog that it opens. */
export async function open(page: Page, name: string): Promise<Locator> {
  await button(page, name).click();
  return page.getByRole("dialog");
}

export async function confirm(dialog: Locator, name: string) {
  await button(dialog, name).click();
  await expect(dialog).toBeHidden();
}

/** Returns a Compose file whose services do nothing, unless their settings say otherwise. */
export function composeFile(services: Record<string, object>, rest: object = {}): string {
  const base = { image: IMAGE, command: IDLE, stop_grace_period: "1s" };
  return JSON.stringify({
    services: Object.fromEntries(Object.entries(services).map(([key, it]) => [key, { ...base, ...it }])),
    ...rest,
  });
}
