import { readFile } from "node:fs/promises";
import type { Page, WebSocketRoute } from "@playwright/test";
import { segments } from "../src/pages/logs/ansi";
import { LogBuffer } from "../src/pages/logs/buffer";
import { expect, expectAccessible, HOSTILE, IDLE, test } from "./support";
import { runContainer } from "./support/container";

const lines = (page: Page) => page.getByRole("log").locator(".log-text");
const line = (page: Page, text: string) => page.getByRole("log").getByText(text, { exact: true });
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

test("a service's log includes removed tasks, and repeats none of their lines", async ({ page, cluster, unique }) => {
  const name = unique("nightly");
  const script = "echo $WORD; trap exit TERM; sleep 86400 & wait";
  await cluster.createService(name, ["--env=WORD=first"], ["sh", "-c", script]);
  await page.goto(`/logs?source=service:${name}`);
  await expect(lines(page)).toHaveText(["first"]);

  await cluster.orca("service", "scale", "--detach", `${name}=0`);
  await expect.poll(() => cluster.orca("service", "ps", "--quiet", name)).toBe("");
  await cluster.orca("service", "update", "--detach", "--replicas=1", "--env-add=WORD=second", name);
  await expect(lines(page)).toHaveText(["first", "second"]);

  await page.reload();
  await expect(lines(page)).toHaveText(["first", "second"]);
  await expect(page.getByRole("log").getByText(`${name}.1`)).toHaveCount(2);
  await page.getByRole("searchbox", { name: "Search logs" }).fill("first");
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
  await expect(line(page, String(Number(oldest) - 1))).toBeInViewport();
});

test("a search result is marked among whole lines on both sides", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("context"));
  const count = (from: number) =>
    `for n in $(seq ${from} 500 ${from + 2500}); do seq $n $((n + 499)); sleep 0.05; done`;
  await container.log(count(1));
  // The long line arrives in two writes, and the second also has the lines after it.
  await container.log("printf %020000d 0");
  await container.log(String.raw`printf 'ERROR\n  at pay()\n  at main()\n' >/tmp/rest; cat /tmp/rest`);
  await container.log(count(3001));
  const error = `${"0".repeat(20000)}ERROR`;
  const numbers = (from: number) => Array.from({ length: 3000 }, (_, index) => String(from + index));
  const written = [...numbers(1), error, "  at pay()", "  at main()", ...numbers(3001)];

  await page.goto(`${container.path}/logs?q=error`);
  await lines(page).click({ position: { x: 5, y: 5 } });
  await button(page, "Show the surrounding lines").click();
  await expect(line(page, "3000")).toBeInViewport();
  await page.reload();
  await expect(page.locator("[data-marked=true] .log-text")).toHaveText(/^0+ …$/);
  await expect(line(page, "3000")).toBeInViewport();
  await expect(line(page, "at main()")).toBeInViewport();
  await expectAccessible(page);

  /** Checks that the view is an unbroken part of the log, and returns its last line. */
  async function lastOfView() {
    await expect(page.getByText("History", { exact: true })).toBeVisible();
    const shown = await download(page);
    const start = written.indexOf(shown[0] ?? "");
    expect(shown).toEqual(written.slice(start, start + shown.length));
    return shown.at(-1) ?? "";
  }

  let last = await lastOfView();
  expect(Number(last)).toBeLessThan(6000);
  while (last !== "6000") {
    await button(page, "Show newer").click();
    await expect(line(page, String(Number(last) + 1))).toBeInViewport();
    last = await lastOfView();
  }
  await expect(button(page, "Show newer")).toBeHidden();

  await button(page, "Follow").click();
  await container.log("echo live");
  await expect(lines(page).last()).toHaveText("live");
});

test("a range includes its last second, and a download marks a truncated line", async ({ page, cluster, unique }) => {
  const container = await runContainer(cluster, unique("range"));
  await container.log(String.raw`printf '%070000d\n' 0`);
  await page.goto(`${container.path}/logs`);
  const time = (await page.getByRole("log").locator("time").getAttribute("datetime")) ?? "";

  await page.goto(`${container.path}/logs?until=${time}`);
  await page.getByRole("combobox", { name: "Time range" }).selectOption("edit");
  await button(page, "Apply").click();
  await expect(page).toHaveURL(/999999999Z/);
  await expect(lines(page)).toHaveCount(1);
  expect(await download(page)).toEqual([`${"0".repeat(64 << 10)} [truncated]`]);
});

test("a long task name keeps its replica number", async ({ page, cluster, unique }) => {
  const name = unique("a-service-with-a-rather-long-name");
  await cluster.createService(name, [], ["sh", "-c", `echo hello; ${IDLE[2]}`]);
  await page.goto(`/logs?source=service:${name}`);
  const column = page.locator(".log-name");
  await expect(column).toHaveText(`${name}.1`);

  const outer = await column.evaluate((element) => element.getBoundingClientRect().toJSON());
  const inner = await column.locator("bdi").evaluate((element) => element.getBoundingClientRect().toJSON());
  expect(inner.left).toBeLessThan(outer.left);
  expect(inner.right).toBeLessThanOrEqual(outer.right + 1);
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
  const container = { key: "", name: "", node: "", running: true, removed: false };
  const add = (times: string, text: string, dropped = 0) =>
    buffer.add(
      {
        chunks: [{ container, lines: [...times].map((time) => ({ time, text })) }],
        positions: {},
        dropped,
        older: null,
        newer: null,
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

test("the buffer ends where the first container's lines were left out", () => {
  const buffer = new LogBuffer();
  const container = { key: "", name: "", node: "", running: true, removed: false };
  const add = (times: string, newer: string | null) => {
    const chunks = [{ container, lines: [...times].map((time) => ({ time, text: "" })) }];
    buffer.add({ chunks, positions: {}, dropped: 0, older: null, newer, status: null }, true);
  };
  add("17", "7");
  add("24", "4");
  add("39", null);
  expect(buffer.newer).toBe("4");
  expect(buffer.lines.map(({ time }) => time)).toEqual(["1", "2", "3", "4"]);
});

test("extended colours are parsed in both notations", () => {
  const style = (sgr: string) => segments({ time: "", text: "a", styles: [[0, sgr]] }, 1)[0]?.style;
  expect(style("38;5;196;1")).toEqual({ color: "rgb(255 0 0)", bold: true });
  expect(style("38;2;1;2;3;48:2::4:5:6")).toEqual({ color: "rgb(1 2 3)", background: "rgb(4 5 6)" });
  expect(style("31;0;8;38;2")).toEqual({});
});
