import { readFile } from "node:fs/promises";
import type { Page, WebSocketRoute } from "@playwright/test";
import { segments } from "../src/pages/logs/ansi";
import { LogBuffer } from "../src/pages/logs/buffer";
import { expect, expectAccessible, HOSTILE, test } from "./support";
import { runContainer } from "./support/container";

const lines = (page: Page) => page.getByRole("log").locator(".log-text");
const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

async function download(page: Page): Promise<string[]> {
  const [file] = await Promise.all([page.waitForEvent("download"), button(page, "Download these lines").click()]);
  return (await readFile(await file.path(), "utf8"))
    .trimEnd()
    .split("\n")
    .map((line) => line.replace(/.*? \| /, ""));
}

test.describe("as a viewer", () => {
  test.use({ role: "viewer" });

  test("the picker opens a stack, whose tasks are merged by time", async ({ page }) => {
    await page.goto("/logs");
    await page.getByRole("combobox", { name: "Source" }).selectOption("stack:shop");
    await expect(page.getByRole("log")).toContainText("shop_web.3");
    await expect(page.getByRole("log")).toContainText("shop_api.1");
    const times = await page
      .getByRole("log")
      .evaluate((log) => [...log.querySelectorAll("time")].map((time) => time.dateTime));
    expect(times).toEqual(times.toSorted());
    await button(page, "Timestamps").click();
    await expect(page.getByRole("log").locator("time")).toHaveCount(0);
  });
});

test("a service's log follows new tasks and keeps ended ones", async ({ page, cluster, unique }) => {
  const name = unique("talker");
  await cluster.createService(
    name,
    ["--env=WORD=first"],
    ["sh", "-c", "echo $WORD; trap exit TERM; sleep 86400 & wait"],
  );
  await page.goto(`/logs?source=service:${name}`);
  await expect(lines(page)).toHaveText(["first"]);
  await cluster.orca("service", "update", "--detach", "--env-add=WORD=second", name);
  await expect(lines(page)).toHaveText(["first", "second"]);
  await page.reload();
  await expect(lines(page)).toHaveText(["first", "second"]);
  const ended = await page.getByRole("option", { name: /ended/ }).getAttribute("value");
  await page.getByRole("combobox", { name: "Task" }).selectOption(ended);
  await expect(lines(page)).toHaveText(["first"]);
});

test("search and filters reach lines that the browser never had", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("search"));
  await container.log("echo an old Needle >&2");
  await container.log("seq 60000");
  await page.goto(`${container.path}/logs`);
  await expect(lines(page).last()).toHaveText("60000");
  expect(await lines(page).count()).toBeLessThan(100);

  await page.getByRole("searchbox", { name: "Search logs" }).fill("needle");
  await expect(lines(page)).toHaveText(["an old Needle"]);
  await expect(page).toHaveURL(/q=needle/);
  await container.log("echo hay; echo a new needle");
  await expect(page.locator("mark")).toHaveText(["Needle", "needle"]);
  await page.getByRole("combobox", { name: "Stream" }).selectOption("stdout");
  await expect(lines(page)).toHaveText(["a new needle"]);

  await button(page, "Regular expression").click();
  await page.getByRole("searchbox").fill("(");
  await expect(page.getByText("Invalid regular expression")).toBeVisible();
  await page.getByRole("searchbox").fill("^[12]0{4}$");
  await expect(lines(page)).toHaveText(["10000", "20000"]);

  await page.getByRole("combobox", { name: "Time range" }).selectOption("edit");
  await page.getByLabel("Until").fill("2020-01-01T00:00");
  await button(page, "Apply").click();
  await button(page, "Clear filters").click();
  await expect(lines(page).last()).toHaveText("a new needle");
  const [oldest] = await download(page);
  await button(page, "Show older").click();
  await expect(lines(page).last()).toHaveText(String(Number(oldest) - 1));
});

test("colours are shown, and markup and other sequences are harmless", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("hostile"));
  await container.log(
    String.raw`printf '\033]0;title\007\033[2J\033[31mred\033[0m \033]8;;http://x\007${HOSTILE}\n%020000dend\n' 0`,
  );
  await page.goto(`${container.path}/logs`);
  await expect(lines(page)).toHaveText([`red ${HOSTILE}`, /^0+ …$/]);
  await expect(page.locator(".ansi-color")).toHaveText("red");
  await expect(page.getByRole("log").locator("img, a")).toHaveCount(0);
  await expectAccessible(page);
  await page.getByRole("log").press("Enter");
  await expect(page.getByRole("dialog")).toContainText(`${"0".repeat(20000)}end`);
});

test("no line is lost or repeated by a pause, a reconnect or a restart", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("resume"));
  let socket: WebSocketRoute | undefined;
  let isOffline = false;
  await page.routeWebSocket(/api\/logs/, (route) => {
    socket = route;
    return isOffline ? route.close() : route.connectToServer();
  });
  await container.log("seq 1 100");
  await page.goto(`${container.path}/logs`);
  await expect(lines(page).last()).toHaveText("100");
  await button(page, "Pause").click();
  await container.log("seq 101 200");
  await expect(page.getByText("100 lines, 100 new")).toBeVisible();
  await expect(lines(page).last()).toHaveText("100");
  await button(page, "Follow").click();

  isOffline = true;
  await socket?.close();
  await expect(page.getByText("Reconnecting")).toBeVisible();
  await container.log("seq 201 5000");
  isOffline = false;
  await expect(lines(page).last()).toHaveText("5000");
  await container.host.orca("restart", "-t", "0", container.name);
  await container.log("echo 5001");
  await expect(lines(page).last()).toHaveText("5001");
  expect(await download(page)).toEqual(Array.from({ length: 5001 }, (_, index) => String(index + 1)));

  await page.getByRole("log").hover();
  await page.mouse.wheel(0, -1_000_000);
  await expect(lines(page).first()).toHaveText("1");
  await expect(button(page, "Follow")).toBeVisible();
});

test("a paused log shows its first lines after a jump to the top", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("jump"));
  await container.log("seq 1 100");
  await page.goto(`${container.path}/logs`);
  await expect(lines(page).last()).toHaveText("100");
  await button(page, "Pause").click();

  await page.getByRole("log").evaluate((log) => log.scrollTo(0, 0));
  await expect(lines(page).first()).toHaveText("1");
});

test("a log driver that cannot be read is explained", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("silent"), "--log-driver=none");
  await page.goto(`${container.path}/logs`);
  await expect(page.getByText("its log driver stores no files")).toBeVisible();
});

test("an unreachable node is named, and its lines arrive later", { tag: "@disruptive" }, async ({
  page,
  cluster,
  unique,
}) => {
  const name = unique("counter");
  await cluster.createService(
    name,
    ["--constraint=node.hostname==host3"],
    ["sh", "-c", "while echo $((i+=1)); do sleep 0.2; done"],
  );
  await page.goto(`/logs?source=service:${name}`);
  await expect(page.getByRole("log")).toBeVisible();
  await cluster.host(3).killDaemon();
  await expect(page.getByText("Cannot reach host3")).toBeVisible();
  const last = (await download(page)).at(-1) ?? "";
  await cluster.host(3).startDaemon();
  await expect(lines(page).last()).not.toHaveText(last);
  await expect(page.getByText("Cannot reach host3")).toBeHidden();
  const numbers = await download(page);
  expect(numbers).toEqual(numbers.map((_, index) => String(index + 1)));
});

test("the buffer sorts late lines, marks dropped ones and is bounded by size", () => {
  const buffer = new LogBuffer();
  const container = { key: "", name: "", node: "", running: true };
  const add = (times: string, text: string, dropped = 0) =>
    buffer.add(
      {
        chunks: [{ container, lines: [...times].map((time) => ({ time, text })) }],
        positions: {},
        dropped,
        older: null,
        status: null,
      },
      false,
    );
  add("13", "a");
  add("23", "b");
  add("4", "c", 7);
  expect(buffer.lines.map(({ text }) => text)).toEqual(["a", "b", "a", "b", "Lines skipped here: 7", "c"]);
  add("5678", "x".repeat(5 << 20));
  expect([buffer.older, ...buffer.lines.map(({ time }) => time)]).toEqual(["6", "7", "8"]);
});

test("extended colours are parsed in both notations", () => {
  const style = (sgr: string) => segments({ time: "", text: "a", styles: [[0, sgr]] }, 1)[0]?.style;
  expect(style("38;5;196;1")).toEqual({ color: "rgb(255 0 0)", bold: true });
  expect(style("38;2;1;2;3;48:2::4:5:6")).toEqual({ color: "rgb(1 2 3)", background: "rgb(4 5 6)" });
  expect(style("31;0;8;38;2")).toEqual({});
});
