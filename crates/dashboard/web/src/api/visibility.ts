import { Store, useStore } from "./store";

/** How long a tab must be hidden before it pauses, so that a quick look at another tab interrupts nothing. */
const PAUSE_DELAY_MS = 10_000;

/** False while the tab is paused in the background. */
export const visible = new Store(true);

let timer: number | undefined;

function update(): void {
  clearTimeout(timer);
  if (document.hidden) timer = window.setTimeout(() => visible.set(false), PAUSE_DELAY_MS);
  else visible.set(true);
}

document.addEventListener("visibilitychange", update);
update();

export function useVisible(): boolean {
  return useStore(visible);
}
