import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Page, Request, WebSocketRoute } from "@playwright/test";
import { expect, expectAccessible, test, waitForContent } from "./support";

const navigation = (page: Page) => page.getByRole("navigation", { name: "Main" });
const signInHeading = (page: Page) => page.getByRole("heading", { name: "Sign in" });

test("a link signs in all tabs once, and signing out ends the session", async ({ context, dashboard }) => {
  const waiting = await context.newPage();
  await waiting.goto("/services");
  await expect(signInHeading(waiting)).toBeVisible();
  await expectAccessible(waiting);

  const page = await context.newPage();
  await page.goto(dashboard.loginUrl);
  await expect(navigation(page)).toBeVisible();
  await expect(page).toHaveURL(`${dashboard.url}/`);
  await expect(waiting.getByRole("heading", { level: 1, name: "Services" })).toBeVisible();
  expect(await context.cookies()).toMatchObject([{ httpOnly: true, sameSite: "Strict" }]);

  await page.getByRole("button", { name: "Sign out" }).click();
  await expect(signInHeading(page)).toBeVisible();
  await expect(signInHeading(waiting)).toBeVisible();
  await expect.poll(() => context.cookies()).toEqual([]);

  await page.goto(dashboard.loginUrl);
  await expect(page.getByText("was already used")).toBeVisible();
  await page.goto(await dashboard.newLink());
  await expect(navigation(page)).toBeVisible();
});

test("signing out after a second link leaves no valid session", async ({ page, context, dashboard }) => {
  const [cookie] = await context.cookies();
  const key = await page.evaluate(() => localStorage.getItem("orca.key") ?? "");
  const headers = { cookie: `${cookie?.name}=${cookie?.value}`, "x-orca-key": key };
  const firstSession = async () => (await fetch(`${dashboard.url}/api/session`, { headers })).status;
  expect(await firstSession()).toBe(200);

  const second = await context.newPage();
  await dashboard.signIn(second);
  await second.getByRole("button", { name: "Sign out" }).click();
  await expect(signInHeading(page)).toBeVisible();
  expect(await firstSession()).toBe(401);
});

test("two dashboards keep separate sessions", async ({ page, startDashboard }) => {
  const second = await startDashboard();
  await page.goto(second.url);
  await expect(signInHeading(page)).toBeVisible();
  await second.signIn(page);
  await page.goto("/");
  await expect(navigation(page)).toBeVisible();
});

test("a server on another port receives the cookie, but cannot use it", async ({ page, dashboard, defer }) => {
  const server = createServer((request, response) => {
    response.writeHead(200, { "content-type": "text/plain", connection: "close" }).end(request.headers.cookie);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  defer(() => server.close());
  const key = await page.evaluate(() => localStorage.getItem("orca.key") ?? "");

  await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}/api/`);
  const cookie = await page.locator("body").innerText();
  expect(await page.evaluate(() => localStorage.length)).toBe(0);
  const status = async (headers: Record<string, string>) =>
    (await fetch(`${dashboard.url}/api/session`, { headers })).status;
  expect(await status({ cookie })).toBe(401);
  expect(await status({ cookie, "x-orca-key": key })).toBe(200);
});

test("the content security policy blocks injected content", async ({ browser, dashboard, defer }) => {
  // The `page` fixture would fail the test for these violations.
  const page = await browser.newPage();
  defer(() => page.close());
  await page.goto(dashboard.url);
  const violated = await page.evaluateHandle(() => {
    const directives = new Set<string>();
    document.addEventListener("securitypolicyviolation", (event) => directives.add(event.effectiveDirective));
    const add = (tag: string, properties: object) =>
      document.body.append(Object.assign(document.createElement(tag), properties));
    void Promise.allSettled(
      [
        () => add("div", { innerHTML: "<b>markup</b>" }),
        () => add("style", { textContent: "body { display: none }" }),
        () => add("img", { src: "http://127.0.0.1:81/" }),
        () => fetch("http://127.0.0.1:81/"),
      ].map(async (attack) => attack()),
    );
    return directives;
  });
  await expect
    .poll(() => violated.evaluate((directives) => [...directives].sort()))
    .toEqual(["connect-src", "img-src", "require-trusted-types-for", "style-src-elem"]);
});

test("the first load is under 300 KB", async ({ context, dashboard }) => {
  const page = await context.newPage();
  const requests: Request[] = [];
  page.on("request", (request) => requests.push(request));
  await dashboard.signIn(page);
  await waitForContent(page);
  const responses = await Promise.all(requests.map((request) => request.response()));
  const bytes = responses.reduce((sum, response) => sum + Number(response?.headers()["content-length"] ?? 0), 0);
  expect(bytes).toBeGreaterThan(20_000);
  expect(bytes).toBeLessThan(300_000);
});

test("a page keeps its data while disconnected, and catches up", async ({ page, cluster, unique }) => {
  let online = true;
  const sockets: WebSocketRoute[] = [];
  await page.routeWebSocket(/api\/live/, (socket) => {
    if (!online) return socket.close();
    socket.connectToServer();
    return sockets.push(socket);
  });
  await page.goto("/services");
  const link = (name: string) => page.getByRole("link", { name, exact: true });
  await expect(link("shop_web")).toBeVisible();

  online = false;
  await Promise.all(sockets.map((socket) => socket.close()));
  const banner = page.getByText("Disconnected from the dashboard");
  await expect(banner).toBeVisible();
  await expect(link("shop_web")).toBeVisible();
  const name = unique("missed");
  await cluster.createService(name, ["--replicas", "0"]);

  online = true;
  await expect(link(name)).toBeVisible();
  await expect(banner).toBeHidden();
});

test("a hidden tab disconnects until it is shown again", async ({ context, dashboard }) => {
  const page = await context.newPage();
  await page.clock.install();
  const receiving = new Set<unknown>();
  page.on("websocket", (socket) => {
    socket.on("framereceived", () => receiving.add(socket));
    socket.on("close", () => receiving.delete(socket));
  });
  const setHidden = (value: boolean) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  };
  await dashboard.signIn(page);
  await expect.poll(() => receiving.size).toBe(1);
  await page.evaluate(setHidden, true);
  await page.clock.fastForward(10_000);
  await expect.poll(() => receiving.size).toBe(0);
  await page.evaluate(setHidden, false);
  await expect.poll(() => receiving.size).toBe(1);
});
