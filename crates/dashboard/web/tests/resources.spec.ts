import { join } from "node:path";
import type { Page } from "@playwright/test";
import { expect, HOSTILE, IDLE, IMAGE, test, waitUntil } from "./support";
import { PHONE } from "./support/pages";

/** Finds the rows of a table that have an element with exactly this text. */
function rows(page: Page, table: string, text?: string) {
  const all = page.getByRole("table", { name: table, exact: true }).locator("tbody tr");
  return text ? all.filter({ has: page.getByText(text, { exact: true }) }) : all;
}

function select(page: Page, name: string, label: string) {
  return page.getByRole("combobox", { name, exact: true }).selectOption({ label });
}

test("nodes can be found by label, and show their explanation and tasks", async ({ page }) => {
  await page.goto("/nodes");
  await expect(rows(page, "Nodes", "Ready")).toHaveCount(3);
  await expect(rows(page, "Nodes", "Leader")).toHaveCount(1);
  await page.getByRole("searchbox", { name: "Filter nodes" }).fill("zone=eu-1b");
  await expect(rows(page, "Nodes")).toHaveText([/host2.*10\.77\.0\.2/]);

  await rows(page, "Nodes").getByRole("link").click();
  await expect(page.getByRole("region", { name: "Status" })).toContainText("Node host2");
  await expect(rows(page, "Tasks", "shop_db.1")).toContainText("Running");
  await expect(rows(page, "Tasks", "hostile.1")).toHaveCount(0);
});

test("node labels are shown as text and update live", async ({ page, cluster, unique, defer }) => {
  await page.goto("/nodes/host3");
  const placement = page.getByRole("region", { name: "Placement" });
  await expect(placement).toContainText(`note=${HOSTILE}`);
  const key = unique("rack");
  await cluster.orca("node", "update", `--label-add=${key}=7`, "host3");
  defer(() => cluster.orca("node", "update", `--label-rm=${key}`, "host3"));
  await expect(placement).toContainText(`${key}=7`);

  await page.goto("/nodes/nowhere");
  await expect(page.getByRole("heading", { name: /not found/i })).toBeVisible();
});

test("volumes show their node, size and users", async ({ page }) => {
  await page.goto("/volumes");
  await expect(rows(page, "Cluster volumes", "shop_data")).toContainText(/host2.*Available.*1\.\d+\sMiB.*shop_db\.1/);
  await expect(rows(page, "Local volumes", "blog_content")).toContainText("Named");
  await select(page, "Node", "host2");
  await expect(rows(page, "Local volumes", "shop_data")).toBeVisible();
  await expect(rows(page, "Local volumes", "blog_content")).toHaveCount(0);
});

test("a stack shows what would survive of its data, and what its backups lack", async ({
  page,
  cluster,
  unique,
  defer,
}) => {
  const stack = unique("saved");
  await cluster.orca("backup", "target", "create", "--node=host2", stack, join(cluster.dir, stack));
  defer(() => cluster.orca("backup", "target", "rm", "--force", stack));
  for (const name of ["data", "uploads"]) defer(() => cluster.remove("volume", `${stack}_${name}`));

  const deploy = { placement: { constraints: ["node.hostname==host1"] } };
  const services = { db: { image: IMAGE, command: IDLE, volumes: ["data:/etc", "uploads:/uploads"], deploy } };
  await cluster.deploy(
    stack,
    JSON.stringify({ services, volumes: { data: { "x-orca-backup": { target: stack } }, uploads: {} } }),
  );
  await cluster.waitForReplicas(`${stack}_db`, 1);
  await cluster.orca("backup", "create", `${stack}_data`);

  for (const path of [`/stacks/${stack}`, "/backups"]) {
    await page.goto(path);
    await expect(rows(page, "Data", `Volume ${stack}_data`)).toContainText(/(Backup in saved.*){2}Nothing/);
    await expect(rows(page, "Data", `Volume ${stack}_uploads`)).toContainText(/(Nothing.*){3}/);
    await expect(page.getByText(`The backups of ${stack}_db lack some of its data`)).toBeVisible();
  }
});

test("a volume shows why it has no standby, also on a phone", async ({ page, cluster, unique }) => {
  const stack = unique("pinned");
  const volume = `${stack}_data`;
  await cluster.deployOnLastNode(stack, { "x-orca-standby": { interval: "1m" } });

  await page.setViewportSize(PHONE);
  await page.goto("/volumes");
  await expect(rows(page, "Cluster volumes", volume).getByText("no suitable node")).toBeVisible();
});

test("a volume move shows its progress and result", async ({ page, cluster, unique, defer }) => {
  const name = unique("archive");
  await cluster.orca("volume", "create", name);
  for (const host of [1, 2]) defer(() => cluster.remove("volume", name, host));
  await page.goto("/volumes");
  const copy = rows(page, "Cluster volumes", name);
  await expect(copy).toContainText("host1");

  // A running job holds the move in its first step.
  await cluster.createService(
    name,
    ["--mode=replicated-job", `--mount=source=${name},target=/data`],
    ["sh", "-c", "until [ -e /tmp/done ]; do sleep 0.2; done"],
  );
  const container = await waitUntil(
    "the job runs",
    async () => (await cluster.orca("ps", "--quiet", `--filter=name=${name}`)).trim() || false,
  );
  await waitUntil("the move starts", () => cluster.orca("volume", "move", "--detach", "--to=host2", name));
  await expect(rows(page, "Moves in progress", name)).toContainText(/host1.*host2.*once no job uses it.*Step 1 of 5/);
  await expect(copy.filter({ hasText: "host1" })).toContainText("Moving");

  // The job's exit can kill this process, so its status means nothing.
  await cluster.orca("exec", container, "touch", "/tmp/done").catch(() => {});
  await expect(rows(page, "Recent moves", name)).toContainText("Complete");
  await expect(copy).toHaveText([/host2.*Available/]);
});

test("networks list their services and containers", async ({ page, cluster, unique, defer }) => {
  await page.goto("/networks");
  await expect(rows(page, "Cluster networks", "shop_front").getByRole("link")).toHaveText([
    "shop",
    "shop_api",
    "shop_web",
  ]);
  await expect(rows(page, "Local networks", "blog_default")).toContainText("blog-app-1");
  await expect(rows(page, "Local networks", "shop_front")).toHaveCount(0);
  await expect(rows(page, "Cluster networks", "bridge")).toHaveCount(0);
  await select(page, "Node", "host2");
  await expect(rows(page, "Local networks", "blog_default")).toHaveCount(0);
  await expect(rows(page, "Local networks", "none")).toBeVisible();

  const [network, container] = [unique("private"), unique("client")];
  await cluster.orca("network", "create", "--driver=overlay", "--internal", "--attachable", network);
  defer(() => cluster.remove("network", network));
  await expect(rows(page, "Cluster networks", network)).toContainText(/Internal.*Attachable.*Unused/);
  await cluster.orca("run", "--detach", `--name=${container}`, `--network=${network}`, IMAGE, ...IDLE);
  defer(() => cluster.orca("rm", "--force", container));
  await rows(page, "Cluster networks", network).getByRole("link", { name: container }).click();
  await expect(rows(page, "Containers")).toContainText([container]);
});

test("images are listed for the node in the URL", async ({ page, cluster, unique, defer }) => {
  const tag = `${unique("tool")}:1`;
  await cluster.host(2).orca("tag", IMAGE, tag);
  defer(() => cluster.host(2).orca("rmi", tag));
  await page.goto("/images");
  await expect(rows(page, "Images", "shop/db:16.4")).toContainText("Unused");
  await expect(rows(page, "Images", tag)).toHaveCount(0);
  await select(page, "Node", "host2");
  await expect(rows(page, "Images", tag)).toContainText(IMAGE);
  await page.reload();
  await expect(rows(page, "Images", tag)).toBeVisible();
});

test("alert targets are listed without their URLs", async ({ page, cluster, unique, defer }) => {
  const name = unique("hook");
  await cluster.orca("alert", "target", "create", "--no-test", name, "http://127.0.0.1:9/hunter2");
  defer(() => cluster.orca("alert", "target", "rm", name));

  await page.goto("/alerts");
  await expect(rows(page, "Alert targets", name)).toContainText("webhook");
  await expect(page.getByRole("main")).not.toContainText("hunter2");
});

test("secrets and configs show their users, and their content is not sent", async ({ page }) => {
  const frames: string[] = [];
  page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => frames.push(String(payload))));
  await page.goto("/secrets");
  const links = (name: string) => rows(page, "Secrets and configs", name).getByRole("link");
  await expect(links("shop_db_password")).toHaveText(["shop", "shop_api", "shop_db"]);
  await expect(links("shop_settings")).toHaveText(["shop", "shop_web"]);
  const config = () => frames.join().match(/\{"kind":"config","name":"shop_settings".*?\}/)?.[0] ?? "{}";
  await expect
    .poll(() => Object.keys(JSON.parse(config())))
    .toEqual(["kind", "name", "stack", "services", "createdAt"]);
  expect(frames.join()).not.toMatch(/seed-db-password|seed-currency/);
});

test("the audit log merges cluster and node entries live, and filters them", async ({
  page,
  cluster,
  unique,
  defer,
}) => {
  const name = unique("audited");
  await page.goto(`/audit?q=${name}`);
  await expect(page.getByText("No matching entries")).toBeVisible();
  await cluster.createService(name, ["--replicas=0"]);
  await cluster.host(2).orca("volume", "create", name);
  defer(() => cluster.remove("volume", name, 2));
  const [volume, service] = [/create.*volume.*host2$/, /create.*service.*Cluster$/];
  await expect(rows(page, "Entries")).toHaveText([volume, service]);

  await select(page, "Log", "host2");
  await expect(rows(page, "Entries")).toHaveText([volume]);
  await select(page, "Log", "All logs");
  await select(page, "Type", "service");
  await expect(rows(page, "Entries")).toHaveText([service]);
});

test.describe("a viewer", () => {
  test.use({ role: "viewer" });

  test("reads resources and the cluster's log without causing denials", async ({ page, cluster, unique }) => {
    const denials = () => cluster.orca("system", "audit", "--filter=by=ann", "--filter=node=host1");
    const before = await denials();
    const name = unique("audited");
    await cluster.createService(name, ["--replicas=0"]);
    await page.goto(`/audit?q=${name}`);
    await expect(rows(page, "Entries")).toHaveCount(1);
    await expect(page.getByText("Only admins see local changes")).toBeVisible();
    await page.goto("/volumes");
    await expect(rows(page, "Cluster volumes", "shop_data")).toContainText("MiB");
    await expect(rows(page, "Cluster volumes").getByRole("button")).toHaveCount(0);
    expect(await denials()).toBe(before);
  });
});

test("resource pages report a failed node, and recover when it returns", { tag: "@disruptive" }, async ({
  page,
  cluster,
  unique,
  defer,
}) => {
  const name = unique("stranded");
  await cluster.host(3).orca("volume", "create", name);
  defer(() => cluster.remove("volume", name, 3));
  await page.goto("/volumes");
  await expect(rows(page, "Cluster volumes", name)).toContainText("Available");

  await cluster.host(3).powerOff();
  await expect(rows(page, "Cluster volumes", name)).toContainText("Node down");
  await page.goto("/nodes");
  await expect(rows(page, "Nodes", "host3")).toContainText("Down");
  await page.goto("/audit");
  await expect(page.getByText("host3: the node is down")).toBeVisible();
  await page.goto("/images");
  await select(page, "Node", "host3 (down)");
  await expect(page.getByRole("main")).toContainText(/node host3 is down/i);

  await cluster.host(3).powerOn();
  await expect(rows(page, "Images", IMAGE)).toBeVisible();
});
