import type { Page } from "@playwright/test";
import { expect, expectAccessible, expectNoOverflow, HOSTILE, test } from "./support";
import { runContainer } from "./support/container";

const screen = (page: Page) => page.locator(".xterm-rows");
const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

async function startShell(page: Page, program = "sh") {
  await button(page, "Start shell").click();
  await expect(page.getByText(`Running ${program}`)).toBeVisible();
  await expect(screen(page)).toContainText("#");
}

async function enter(page: Page, command: string) {
  await page.keyboard.insertText(command);
  await page.keyboard.press("Enter");
}

test("the list leads to a standalone container on another node", async ({ page, cluster, unique }) => {
  const { name, host } = await runContainer(cluster, unique("alone"), `--label=note=${HOSTILE}`, "--env=TOKEN=tiger");
  await page.goto("/containers?kind=standalone");
  await expect(page.getByRole("row", { name: "toolbox" })).toContainText("host1");
  await page.getByRole("combobox", { name: "Node" }).selectOption({ label: host.name });
  await expect(page.getByRole("row", { name: "toolbox" })).toBeHidden();
  await page.getByRole("link", { name }).click();
  await expect(page.getByRole("region", { name: "Labels" })).toContainText(HOSTILE);
  await expect(page.getByRole("main")).toContainText("TOKEN");
  await expect(page.getByRole("main")).not.toContainText("tiger");
  await expectAccessible(page);
  await page.goto("/containers/host2/missing");
  await expect(page.getByRole("heading", { name: "Container not found" })).toBeVisible();
});

test("a shell survives floods and hostile output, and reports its exit code", async ({ page, cluster, unique }) => {
  await page.goto(`${(await runContainer(cluster, unique("shell"))).path}/shell`);
  await startShell(page);
  // The output is larger than the flow-control window.
  await enter(
    page,
    String.raw`printf '%0400000d\033]0;owned\007x\033[2000000000b\033[2000000000S' 0; clear; printf '\033[38;2;255;200;0m%s\033[m\n' $((6*7))`,
  );
  await expect(screen(page).getByText("42", { exact: true })).toHaveCSS("color", "rgb(255, 200, 0)");
  await expect(page).not.toHaveTitle(/owned/);
  await expectAccessible(page);
  await page.keyboard.press("Shift+Tab");
  await expect(button(page, "Disconnect")).toBeFocused();
  await page.keyboard.press("Tab");
  await enter(page, "exit 7");
  await expect(page.getByText("Exited with code 7")).toBeVisible();
});

test("a shell resizes to a phone, which gets a Ctrl key", async ({ page, cluster, unique }) => {
  await page.goto(`${(await runContainer(cluster, unique("phone"))).path}/shell`);
  await page
    .getByLabel("Command")
    .fill(`sh -c 'echo "#"; until stty size | grep " [3-5].$"; do sleep 0.1; done; echo narrow; exec cat'`);
  await startShell(page);
  await page.setViewportSize({ width: 390, height: 800 });
  await expect(screen(page)).toContainText("narrow");
  await expectNoOverflow(page);
  await button(page, "Ctrl").click();
  await page.keyboard.press("d");
  await expect(page.getByText("Exited with code 0")).toBeVisible();
});

test("Ctrl+V pastes into a shell", async ({ page, context, cluster, unique }) => {
  await context.grantPermissions(["clipboard-write"]);
  await page.goto(`${(await runContainer(cluster, unique("paste"))).path}/shell`);
  await startShell(page);
  await page.evaluate(() => navigator.clipboard.writeText("echo pasted-$((6*7))"));
  await page.keyboard.press("Control+v");
  await page.keyboard.press("Enter");
  await expect(screen(page)).toContainText("pasted-42");
});

test("the audit log finds a container's shell and stop by its name", async ({ page, cluster, unique }) => {
  const { name, host, path } = await runContainer(cluster, unique("audited"));
  await page.goto(`${path}/shell`);
  await startShell(page);
  await enter(page, "exit");
  await expect(page.getByText("Exited with code 0")).toBeVisible();
  await host.orca("stop", name);

  await page.goto("/audit");
  await page.getByRole("searchbox").fill(name);
  const entries = page.getByRole("table", { name: "Entries" }).locator("tbody tr");
  // The image has no bash, which must leave no failed attempt.
  await expect(entries).toHaveText([/stop.*container/, /exec.*container.*sh, on node host2/, /start/, /create/]);
});

test("a terminal stays readable when its node goes down", { tag: "@disruptive" }, async ({ page, cluster, unique }) => {
  const { host, path } = await runContainer(cluster, unique("stranded"));
  await page.goto(`${path}/shell`);
  await startShell(page);
  await enter(page, "echo $((6*7))-before");
  await expect(screen(page)).toContainText("42-before");

  await host.powerOff();
  await expect(page.getByText(/node host2 is down/i).first()).toBeVisible();
  await expect(page.getByText("Cannot refresh the container")).toBeVisible();
  await expect(page.getByText("Unknown", { exact: true })).toBeVisible();
  await expect(screen(page)).toContainText("42-before");
});

test("a shell says in plain words that its daemon has stopped", { tag: "@disruptive" }, async ({
  page,
  cluster,
  unique,
}) => {
  const { host, path } = await runContainer(cluster, unique("orphaned"));
  await page.goto(`${path}/shell`);
  await startShell(page);

  await host.killDaemon();
  await expect(page.getByText("The daemon has stopped or cannot be reached, which ended the command")).toBeVisible();
  await host.startDaemon();
});

test("closing the tab ends the shell and its jobs, unless they ignore SIGHUP", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("jobs"));
  await container.sh(String.raw`printf '#!/bin/sh\nexec sh -s 7770' >/bin/bash; chmod +x /bin/bash`);
  const processes = async () => (await container.sh("ps -o args")).match(/ 777\d/g)?.length ?? 0;
  await page.goto(`${container.path}/shell`);
  await startShell(page, "bash");
  await enter(page, "(trap '' HUP; exec sleep 7773) & sleep 7771 & sleep 7772");
  await expect.poll(processes).toBe(4);
  await page.close();
  await expect.poll(processes).toBe(1);
  expect(await container.sh("ps -o args")).toContain("sleep 7773");
});

test("an image without a shell can run another command as another user", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("bare"));
  await expect.poll(() => container.sh("ps -o comm")).toContain("sleep");
  await container.sh("rm /bin/sh");
  await page.goto(`${container.path}/shell`);
  await button(page, "Start shell").click();
  await expect(page.getByText("This container has no shell")).toBeVisible();
  await page.getByLabel("Command").fill("id -u");
  await page.getByLabel("User").fill("1234");
  await button(page, "Start shell").click();
  await expect(screen(page)).toContainText("1234");
});

test.describe("as a deployer", () => {
  test.use({ role: "deployer" });

  test("a shell is neither offered nor allowed", async ({ page }) => {
    await page.goto("/containers/host1/toolbox/shell");
    await expect(page.getByText("Only admins can open a shell")).toBeVisible();
    await expect(page.getByRole("navigation", { name: "Sections" }).getByRole("link")).toHaveText(["Overview", "Logs"]);

    const session = { context: "", address: "", user: "ci", role: "admin", stacks: [], version: "" };
    await page.route("**/api/session*", (route) => route.fulfill({ json: session }));
    await page.reload();
    await button(page, "Start shell").click();
    await expect(page.getByRole("main").getByRole("alert")).toContainText("deployer");
  });
});
