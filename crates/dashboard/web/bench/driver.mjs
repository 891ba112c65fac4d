// usage: node driver.mjs CHROMIUM
// The browser of the `dashboard` benchmark (tools/benches/orca_bench/dashboard.py). Each line on stdin is a JSON array with
// the name of a command and its arguments, and is answered with one line of JSON.

import { createInterface } from "node:readline";
import { chromium } from "@playwright/test";

const browser = await chromium.launch({ executablePath: process.argv[2], args: ["--disable-gpu"] });
let page;
let devtools;

/** Waits until the overview shows `count` running tasks. Returns that time on the wall clock and since navigation. */
async function waitForTasks(count) {
  const shown = await page.waitForFunction((count) => {
    const text = document.querySelector('main a[href="/topology"] .stat-value')?.textContent ?? "";
    return text.startsWith(`${count.toLocaleString("en-US")} /`) && { at: Date.now(), ms: performance.now() };
  }, count);
  return shown.jsonValue();
}

/** Signs in with an empty cache. Returns the time until the overview has its data, and the bytes received. */
async function load(link, tasks) {
  await page?.close();
  page = await browser.newPage({ viewport: { width: 1440, height: 900 }, locale: "en-US" });
  page.setDefaultTimeout(30_000);
  devtools = await page.context().newCDPSession(page);
  let bytes = 0;
  devtools.on("Network.loadingFinished", (event) => {
    bytes += event.encodedDataLength;
  });
  devtools.on("Network.webSocketFrameReceived", (event) => {
    bytes += Buffer.byteLength(event.response.payloadData);
  });
  await devtools.send("Network.enable");
  await page.goto(link, { waitUntil: "commit" });
  const { ms } = await waitForTasks(tasks);
  await page.waitForLoadState("networkidle");
  await devtools.send("Network.disable");
  return { ms, bytes };
}

/** Opens a page, and returns the milliseconds until it has an element that matches `selector`. */
async function open(path, selector) {
  await page.goto(new URL(path, page.url()).href, { waitUntil: "commit" });
  const shown = await page.waitForFunction((it) => document.querySelector(it) && performance.now(), selector);
  return shown.jsonValue();
}

/** Returns the age of the newest log line on the screen, and the number of lines that the view has skipped. */
function readLog() {
  return page.evaluate(() => {
    const times = document.querySelector('[role="log"]').textContent.matchAll(/written=(\d+) /g);
    const newest = Math.max(0, ...Array.from(times, (match) => Number(match[1])));
    const skipped = /([\d,]+) lines? skipped/.exec(document.querySelector(".log-notices").textContent)?.[1] ?? "0";
    return { lag: Date.now() - newest, skipped: Number(skipped.replaceAll(",", "")) };
  });
}

/** Returns the bytes on the page's heap after a garbage collection, and the PIDs of the renderers. */
async function memory() {
  await devtools.send("HeapProfiler.collectGarbage");
  const { usedSize } = await devtools.send("Runtime.getHeapUsage");
  const session = await browser.newBrowserCDPSession();
  const { processInfo } = await session.send("SystemInfo.getProcessInfo");
  await session.detach();
  return { heap: usedSize, renderers: processInfo.filter((it) => it.type === "renderer").map((it) => it.id) };
}

async function screenshot(path) {
  await page.screenshot({ path });
  return path;
}

const commands = { load, memory, open, readLog, screenshot, waitForTasks };
try {
  for await (const line of createInterface({ input: process.stdin })) {
    const [name, ...args] = JSON.parse(line);
    console.log(JSON.stringify(await commands[name](...args)));
  }
} catch (error) {
  console.error(`The page shows: ${(await page?.innerText("body"))?.slice(0, 1000)}`);
  throw error;
} finally {
  await browser.close();
}
