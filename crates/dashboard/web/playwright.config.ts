import { defineConfig } from "@playwright/test";
import { chromium, OUTPUT, TIMEOUT_MS } from "./tests/support/environment";

export default defineConfig({
  testDir: "tests",
  outputDir: `${OUTPUT}/results`,
  globalSetup: "./tests/support/setup.ts",
  // All tests share one cluster.
  workers: 1,
  retries: 0,
  forbidOnly: true,
  timeout: 5 * TIMEOUT_MS,
  expect: { timeout: TIMEOUT_MS },
  reporter: "list",
  use: {
    actionTimeout: TIMEOUT_MS,
    navigationTimeout: TIMEOUT_MS,
    viewport: { width: 1440, height: 900 },
    locale: "en-US",
    timezoneId: "UTC",
    contextOptions: { reducedMotion: "reduce" },
    screenshot: "only-on-failure",
    launchOptions: {
      executablePath: chromium(),
      args: [
        "--disable-background-networking",
        "--disable-gpu",
        "--no-proxy-server",
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
      ],
    },
  },
  // One worker runs the projects in order, so node failures cannot move the example's tasks before they are checked.
  projects: process.env.ORCA_TEST_SCREENSHOTS
    ? [{ name: "screenshots", testMatch: "screenshots.ts" }]
    : [
        { name: "pages", testMatch: "*.spec.ts", grepInvert: /@disruptive/ },
        { name: "faults", testMatch: "*.spec.ts", grep: /@disruptive/ },
      ],
});
