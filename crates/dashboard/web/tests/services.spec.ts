import type { Page } from "@playwright/test";
import { expect, expectAccessible, HOSTILE, IMAGE, test, waitUntil } from "./support";

const region = (page: Page, name: string) => page.getByRole("region", { name, exact: true });
const link = (page: Page, name: string) => page.getByRole("main").getByRole("link", { name, exact: true });
const tab = (page: Page, name: string) =>
  page.getByRole("navigation", { name: "Sections" }).getByRole("link", { name });
const rows = (page: Page, table: string, hasText = "") =>
  page.getByRole("table", { name: table, exact: true }).locator("tbody tr", { hasText });
const fact = (page: Page, term: string) => page.locator(`dt:text-is("${term}") + dd`);

/** Collects everything that the server sends over WebSockets after the next page load. */
function recordFrames(page: Page): () => string {
  let frames = "";
  page.on("websocket", (socket) =>
    socket.on("framereceived", ({ payload }) => {
      frames += payload;
    }),
  );
  return () => frames;
}

test("links lead from a stack to a service, a task, its logs and its shell", async ({ page }) => {
  await page.goto("/stacks");
  await expect(rows(page, "Stacks", "blog")).toContainText("Project");
  await link(page, "shop").click();
  await expect(rows(page, "Services")).toHaveText([/shop_api/, /shop_backup/, /shop_db/, /shop_web.*3\/3/]);
  await expect(rows(page, "Routes")).toHaveCount(2);

  await rows(page, "Services").getByRole("link", { name: "shop_web" }).click();
  await expect(rows(page, "Published ports")).toContainText(/8080.*8000\/tcp.*Every node/);
  await expect(rows(page, "Routes")).toHaveText([/http:\/\/shop\.test.*3 of 3 ready/]);

  await link(page, "shop_web.1").click();
  await expect(fact(page, "Node")).toHaveText(/^host\d$/);
  await expect(fact(page, "Addresses")).toContainText(/\d+\.\d+shop_front/);
  await expectAccessible(page);
  await tab(page, "Logs").click();
  await expect(page.getByRole("main")).toContainText("GET /products/");
  await tab(page, "Shell").click();
  await page.getByRole("button", { name: "Start shell" }).click();
  await expect(page.locator(".xterm")).toContainText("/ #");
});

test("an unhealthy service and its task say why", async ({ page }) => {
  await page.goto("/services?q=trainer");
  await expect(rows(page, "Services")).toHaveText([/trainer.*Pending.*0\/1/]);
  await link(page, "trainer").click();
  await expect(region(page, "Why it needs attention")).toContainText("node.labels.gpu");
  await rows(page, "Tasks").getByRole("link").click();
  await expect(region(page, "Why it is in this state")).toContainText("node.labels.gpu");
  await expect(fact(page, "Node")).toHaveText("Not assigned");
  await tab(page, "Shell").click();
  await expect(page.getByText("The task is not running")).toBeVisible();
});

test("environment values reach the browser only when revealed, and are shown as text", async ({ page }) => {
  const frames = recordFrames(page);
  await page.goto("/services/shop_api/spec");
  await expect(fact(page, "resources.reservations.memory")).toHaveText("256MiB");
  await expect(fact(page, "API_TOKEN").getByLabel("Hidden value")).toBeVisible();
  await expect.poll(frames).toContain("API_TOKEN");
  expect(frames()).not.toContain("seed-api-token");
  await page.getByRole("button", { name: "Reveal values" }).click();
  await expect(fact(page, "API_TOKEN")).toHaveText("seed-api-token");
  await page.getByRole("button", { name: "Hide values" }).click();
  await expect(fact(page, "API_TOKEN").getByLabel("Hidden value")).toBeVisible();

  await page.goto("/services/hostile/spec");
  await page.getByRole("button", { name: "Reveal values" }).click();
  await expect(region(page, "Environment")).toContainText(HOSTILE);
  await expect(region(page, "Service labels")).toContainText(HOSTILE);
});

test("a rollout shows its progress, the replaced task and the changed settings", async ({ page, cluster, unique }) => {
  const name = unique("rolling");
  // The delay holds the update after its first replica.
  await cluster.createService(name, ["--replicas=2", "--update-delay=1h", "--hostname=before"]);
  await cluster.waitForReplicas(name, 2);
  await page.goto(`/services/${name}`);
  await expect(fact(page, "Replicas")).toHaveText("2/2");
  await cluster.orca("service", "update", "--detach", "--hostname=after", name);
  await expect(region(page, "Rollout")).toContainText("1 of 2 replicas up to date");
  await expect(region(page, "Rollout").getByText("Outdated, running")).toHaveCount(1);
  await expectAccessible(page);

  await tab(page, "Spec").click();
  await expect(region(page, "Changes from the previous spec").locator("del, ins")).toHaveText(["before", "after"]);
  await tab(page, "Tasks").click();
  await rows(page, "Tasks", "Ended").getByRole("link", { name }).click();
  await expect(fact(page, "Desired state")).toHaveText("Shutdown");
  await link(page, "Open the current task").click();
  await expect(fact(page, "Desired state")).toHaveText("Running");

  await link(page, name).click();
  await cluster.orca("service", "rm", name);
  await expect(page.getByRole("heading", { name: "Service not found" })).toBeVisible();
});

test("a canary shows its criteria and its evidence", async ({ page, cluster, unique }) => {
  const name = unique("canary");
  const host = `${name}.test`;
  const flags = [
    `--route=host=${host},target=8000,tls=off`,
    // The canary gets no verdict, because it never has enough requests.
    "--update-canary=weight=50,duration=1h,min-requests=1000000,max-error-rate=100%",
    "--health-cmd=netstat -ltn | grep :8000",
    "--health-start-period=1h",
    "--health-start-interval=200ms",
    "--health-interval=1h",
  ];
  await cluster.createService(name, flags, ["httpd", "-f", "-p", "8000"]);
  await cluster.waitForReplicas(name, 1);
  await cluster.orca("service", "update", "--detach", "--env-add=VERSION=2", name);
  await page.goto(`/services/${name}`);
  await expect(region(page, "Canary")).toContainText("Observing");
  await expect(fact(page, "Canary replicas")).toHaveText("1 of 1 ready");
  await expect(fact(page, "Share of requests")).toHaveText("50%");
  await waitUntil("both versions have answered requests", async () => {
    await cluster.host(1).request(host, "/", 10);
    return (
      (await rows(page, "Evidence")
        .filter({ hasText: /^(Stable|Canary)[1-9]/ })
        .count()) === 2
    );
  });
  await expectAccessible(page);

  await cluster.orca("service", "rollback", "--detach", name);
  await expect(region(page, "Last canary")).toContainText("Aborted");
  await expect(rows(page, "Evidence")).toHaveCount(2);
});

test("a scheduled job shows its next run, and the result and logs of a failed run", async ({
  page,
  cluster,
  unique,
}) => {
  const name = unique("report");
  await cluster.createService(
    name,
    ["--schedule=0 12 29 2 *", "--restart-condition=none"],
    ["sh", "-c", "echo disk is full; exit 3"],
  );
  await page.goto(`/services/${name}`);
  await expect(region(page, "Recent runs")).toContainText("No runs yet");
  await expect(fact(page, "Next run").locator("time")).toHaveAttribute("datetime", /-02-29T12:00/);
  await cluster.orca("service", "run", "--detach", name);
  await expect(rows(page, "Runs")).toHaveText([/Run 1.*Failed.*Manual.*Exit code 3/]);
  await expect(region(page, "Why it needs attention")).toContainText("Run 1 ended");
  await link(page, "Logs of run 1").click();
  await expect(page.getByRole("main")).toContainText("disk is full");
  await tab(page, "Overview").click();
  await expect(fact(page, "Exit code")).toHaveText("3");
});

test("any two releases can be compared", async ({ page, cluster, unique }) => {
  const stack = unique("releases");
  const service = (key: string, mode: string) =>
    `${key}: {image: "${IMAGE}", environment: {MODE: ${mode}}, deploy: {replicas: 0}}`;
  const deploy = (...services: string[]) => cluster.deploy(stack, `services: {${services.join(", ")}}`);
  await deploy(service("web", "one"));
  await deploy(service("web", "two"));
  await page.goto(`/stacks/${stack}/releases`);
  await expect(rows(page, "Releases")).toHaveText([
    /Release 2 Latest.*_web environment/,
    /Release 1.*Succeeded.*Roll back/,
  ]);

  await deploy(service("web", "two"), service("cache", "three"));
  const comparison = region(page, "Compare releases");
  const objects = comparison.getByRole("heading", { level: 3 });
  await expect(objects).toHaveText([/_cache Service added/]);
  await page.getByLabel("From release").selectOption("1");
  await expect(page).toHaveURL(/from=1&to=3/);
  await expect(objects).toHaveText([/_cache Service added/, /_web Service changed/]);
  await expect(comparison.locator("del")).toHaveText(["••••••••"]);
  await page.getByRole("button", { name: "Reveal values" }).click();
  await expect(comparison.locator("del")).toHaveText(["one"]);
  await expectAccessible(page);

  await page.goto(`/stacks/${stack}/releases?from=99`);
  await expect(comparison).toContainText("has no release 99");
});

test("previews are listed under their parent", async ({ page, cluster, unique }) => {
  const stack = unique("parent");
  const web = `{image: "${IMAGE}", x-orca-routes: [{host: ${stack}.test, target: 8000, tls: off}], deploy: {replicas: 0}}`;
  const file = `{x-orca-preview: {domain: preview.test}, services: {web: ${web}}}`;
  await cluster.deploy(stack, file);
  // Without `--detach`, this waits for the release from which previews get their settings.
  await cluster.host(1).orcaWithInput(file, "stack", "deploy", "-c", "-", stack);
  await cluster.deploy(`${stack}--preview-pr-7`, file);

  for (const path of ["/stacks", `/stacks/${stack}`]) {
    await page.goto(path);
    await expect(rows(page, `Previews of ${stack}`)).toHaveText([/^pr-7.*http:\/\/pr-7--.*in \dd/]);
    await expect(rows(page, "Stacks", "--preview-")).toHaveCount(0);
    await expectAccessible(page);
  }

  await link(page, "pr-7").click();
  await expect(page.getByRole("main")).toContainText(`It belongs to ${stack}`);
});

test("a route shows its certificate and that it has no backend", async ({ page, cluster, unique }) => {
  const name = unique("secure");
  await page.goto(`/routes?q=${name}`);
  await cluster.createService(name, ["--replicas=0", `--route=${name}.test:8000`]);
  await expect(rows(page, "Routes")).toHaveText([/^https:.*Port 8000.*0 of 0 ready.*Valid.*Local CA/]);
});

test.describe("a viewer", () => {
  test.use({ role: "viewer" });

  test("compares releases, but cannot reveal values or open a shell", async ({ page }) => {
    await page.goto("/stacks/shop/releases");
    await expect(region(page, "Compare releases").locator("ins")).toHaveText(["3", /shop\/web:1\.5\.0/]);
    await expect(page.getByRole("button", { name: /Reveal values|Roll back/ })).toHaveCount(0);
    await page.goto("/services/shop_db");
    await link(page, "shop_db.1").click();
    await expect(tab(page, "")).toHaveText(["Overview", "Logs"]);
  });
});
