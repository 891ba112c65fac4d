import { Store, useStore } from "../api/store";
import { applyTheme, savedTheme, saveTheme, type ThemePreference } from "../styles/preference";

const darkQuery = matchMedia("(prefers-color-scheme: dark)");
const systemIsDark = new Store(darkQuery.matches);
darkQuery.addEventListener("change", (event) => systemIsDark.set(event.matches));

const preference = new Store(savedTheme());

function setPreference(theme: ThemePreference) {
  saveTheme(theme);
  applyTheme(theme);
  preference.set(theme);
}

export function useThemePreference() {
  return [useStore(preference), setPreference] as const;
}

/** Returns the theme in effect. Only code that draws on a canvas needs it. */
export function useTheme(): "light" | "dark" {
  const chosen = useStore(preference);
  const system = useStore(systemIsDark) ? "dark" : "light";
  return chosen === "system" ? system : chosen;
}

/** Resolves a colour such as `var(--chart-1)` in the current theme, for use on a canvas. */
export function cssColor(color: string): string {
  const probe = document.body.appendChild(document.createElement("span"));
  probe.style.color = color;
  const resolved = getComputedStyle(probe).color;
  probe.remove();
  return resolved;
}

/** Returns an OKLCH hue that depends only on the name. Red and amber are left out, because they mark problems. */
export function serviceHue(name: string): number {
  let hash = 0;
  for (let index = 0; index < name.length; index++) hash = (hash * 31 + name.charCodeAt(index)) % 65521;
  // Steps of the golden ratio put similar names, such as `web1` and `web2`, far apart.
  return Math.round(118 + ((hash * 0.6180339887) % 1) * 232);
}

/** Returns the colour of a service, with enough contrast for text in both themes. */
export function serviceColor(name: string): string {
  const hue = serviceHue(name);
  return `light-dark(oklch(0.47 0.12 ${hue}), oklch(0.78 0.12 ${hue}))`;
}
