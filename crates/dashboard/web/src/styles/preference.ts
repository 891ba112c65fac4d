export type ThemePreference = "system" | "light" | "dark";

// A cookie, unlike local storage, is kept when the dashboard starts on another port.
const COOKIE = "orca-theme";
const YEAR_SECONDS = 365 * 24 * 3600;

export function savedTheme(): ThemePreference {
  const cookies = document.cookie.split("; ");
  return (["light", "dark"] as const).find((theme) => cookies.includes(`${COOKIE}=${theme}`)) ?? "system";
}

export function saveTheme(theme: ThemePreference) {
  // biome-ignore lint/suspicious/noDocumentCookie: some supported browsers have no Cookie Store API
  document.cookie = `${COOKIE}=${theme}; Path=/; Max-Age=${YEAR_SECONDS}; SameSite=Strict`;
}

export function applyTheme(theme: ThemePreference) {
  document.documentElement.dataset.theme = theme;
}
