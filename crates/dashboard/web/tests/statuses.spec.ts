import type { Page } from "@playwright/test";
import { expect, expectAccessible, test, waitUntil } from "./support";
import { button, composeFile, confirm, open } from "./support/actions";

const rows = (page: Page, table: string, hasText = "") =>
  page.getByRole("table", { name: table, exact: true }).locator("tbody tr", { hasText });
const badge = (page: Page, text: string) => page.locator("main header .badge").getByText(text, { exact: true });
const problem = (page: Page, name: string) =>
  page
    .getByRole("region", { name: "Needs attention" })
    .getByRole("listitem")
    .filter({ has: page.getByRole("heading", { name }) });

const SERVER = [
  "sh",
  "-c",
  "trap exit TERM; mkdir /www; echo ok >/www/index.html; httpd -p 8000 -h /www; sleep 86400 & wait",
];

test("maintenance shows on every page of its service, until a button ends it", async ({ page, cluster, unique }) => {
  const stack = unique("closed");
  const web = `${stack}_web`;
  const host = `${stack}.test`;
  const routes = [{ host, target: 8000, tls: "off" }];
  const answer = async () => (await cluster.host(1).request(host))[0];
  await cluster.deploy(stack, composeFile({ web: { command: SERVER, "x-orca-routes": routes } }));
  await expect.poll(answer).toBe(200);

  await cluster.orca("route", "maintenance", "on", web);
  expect(await answer()).toBe(503);
  const effect = `Requests for ${host} get 503 and the maintenance page`;
  const end = `End maintenance of ${web}`;

  await page.goto(`/services/${web}`);
  await expect(badge(page, "Maintenance")).toBeVisible();
  await expect(page.getByText(effect)).toBeInViewport();
  await expect(button(page, "End maintenance")).toBeVisible();

  await page.goto(`/stacks/${stack}`);
  await expect(badge(page, "Maintenance")).toBeVisible();
  await expect(page.getByText(effect)).toBeInViewport();
  await expect(button(page, end).first()).toBeInViewport();

  await page.goto(`/routes?q=${stack}`);
  await expect(rows(page, "Routes").locator(".badge")).toHaveText("Maintenance");
  await expect(button(rows(page, "Routes"), end)).toBeVisible();

  await page.goto("/");
  await expect(problem(page, `Service ${web} is in maintenance`)).toContainText(effect);
  await expectAccessible(page);
  await confirm(await open(page, end), "End maintenance");
  await expect(problem(page, web)).toHaveCount(0);
  await expect.poll(answer).toBe(200);
});

test("a finished migration, a loopback port and an idle route look like what they are", async ({
  page,
  cluster,
  unique,
}) => {
  const stack = unique("calm");
  const depends_on = { migrate: { condition: "service_completed_successfully" } };
  const autoscale = { min: 0, max: 1, concurrency: 10, idle: "3s" };
  const routes = [
    { host: `${stack}.a-host-name-that-is-much-too-long-for-its-column.example.test`, target: 8000, tls: "off" },
  ];
  await cluster.deploy(
    stack,
    composeFile({
      migrate: { command: ["true"], deploy: { restart_policy: { condition: "on-failure" } } },
      admin: { command: SERVER, depends_on, ports: ["127.0.0.1:18099:8000"] },
      web: { command: SERVER, "x-orca-routes": routes, deploy: { "x-orca-autoscale": autoscale } },
    }),
  );

  await page.goto(`/stacks/${stack}`);
  await expect(rows(page, "Services", "migrate")).toContainText(/Complete.*1 completed/);
  await expect(rows(page, "Services", "admin")).toContainText(/1\/1.*127\.0\.0\.1:18099\/tcp/);
  await expect(rows(page, "Routes").locator(".badge")).toHaveText("Idle");
  await expect(rows(page, "Routes").locator(".badge")).toHaveAttribute("data-tone", "ok");
  await expect(page.getByText("1 of 1 replica running")).toBeVisible();

  await page.goto(`/services?q=${stack}`);
  await expect(page.getByRole("columnheader", { name: "Updated" })).toBeInViewport({ ratio: 1 });
  await page.goto(`/services/${stack}_admin`);
  await expect(rows(page, "Published ports")).toContainText(/127\.0\.0\.1.*only locally/);
});

test("a node is draining until its last task has stopped", { tag: "@disruptive" }, async ({
  page,
  cluster,
  unique,
  defer,
}) => {
  const name = unique("slow");
  // The task cannot stop before the file exists.
  const script = "trap 'until [ -e /tmp/free ]; do sleep 0.2; done; exit' TERM; echo ready; sleep 86400 & wait";
  await cluster.createService(
    name,
    ["--stop-grace-period=10m", "--constraint=node.hostname==host3"],
    ["sh", "-c", script],
  );
  await expect.poll(() => cluster.orca("service", "logs", name)).toContain("ready");
  const host = cluster.host(3);
  const container = (await host.orca("container", "ls", "-q", `--filter=name=${name}`)).trim();
  // The container may exit before the command reports its result.
  const release = () => host.orca("container", "exec", container, "touch", "/tmp/free").catch(() => {});
  defer(release);

  defer(() => cluster.orca("node", "update", "--availability=active", "host3"));
  await waitUntil("host3 is drained", () => cluster.orca("node", "update", "--availability=drain", "host3"));
  await expect(problem(page, "Node host3 is draining")).toContainText(`${name}.1 is still stopping`);

  await page.goto("/nodes/host3");
  await expect(badge(page, "Draining")).toBeVisible();
  await expect(rows(page, "Tasks", `${name}.1`)).toContainText("Stopping");
  await expect(rows(page, "Tasks", `${name}.1`)).not.toContainText("Ended");
  expect(await cluster.orca("why", "host3")).toContain(`${name}.1 is still stopping`);

  await release();
  await expect(badge(page, "Drained")).toBeVisible();
  await expect(rows(page, "Tasks", `${name}.1`)).toHaveCount(0);
});
