import type { Locator, Page } from "@playwright/test";
import { type Cluster, expect, expectAccessible, IDLE, IMAGE, test } from "./support";
import { button, composeFile, confirm, open } from "./support/actions";

const tasks = (dialog: Locator) => dialog.getByRole("list", { name: "Affected tasks" }).getByRole("listitem");

async function inspect(cluster: Cluster, service: string, field: string): Promise<string> {
  return (await cluster.orca("service", "inspect", "--format", `{{${field}}}`, service)).trim();
}

const environment = (cluster: Cluster, service: string) =>
  inspect(cluster, service, ".Spec.TaskTemplate.ContainerSpec.Env");

/** Returns the node and state of each task that should run. */
async function placement(cluster: Cluster, service: string): Promise<string> {
  return cluster.orca(
    "service",
    "ps",
    "--filter=desired-state=running",
    "--format={{.Node}} {{.CurrentState}}",
    service,
  );
}

/** Sends a request that the page has no button for. */
function send(page: Page, path: "preview" | "confirm", body: object) {
  return page.evaluate(
    async ({ path, body }) => {
      const headers = { "content-type": "application/json", "x-orca-key": localStorage.getItem("orca.key") ?? "" };
      const response = await fetch(`/api/actions/${path}`, { method: "POST", headers, body: JSON.stringify(body) });
      return { ...(await response.json()), status: response.status };
    },
    { path, body },
  );
}

const nodeId = async (cluster: Cluster, name: string) =>
  (await cluster.orca("node", "inspect", "--format={{.ID}}", name)).trim();

test("maintenance starts and ends, and the routes page shows why a route is closed", async ({
  page,
  cluster,
  unique,
}) => {
  const name = unique("closed");
  await cluster.createService(name, ["--replicas=0", `--route=host=${name}.test,target=80,forward-auth=absent`]);
  await page.goto(`/services/${name}`);
  await confirm(await open(page, "Start maintenance"), "Start maintenance");

  await page.goto("/routes");
  await expect(page.getByText(`The service ${name} is in maintenance`)).toBeVisible();
  await expect(page.getByText("its forward_auth service absent must exist")).toBeVisible();

  await page.goto(`/services/${name}`);
  await confirm(await open(page, "End maintenance"), "End maintenance");
  await expect(button(page, "Start maintenance")).toBeVisible();
  await expect(page.getByRole("row", { name: `${name}.test` })).toContainText("Cannot authenticate");
});

test("scaling previews pending tasks, and rejects an outdated preview", async ({ page, cluster, unique }) => {
  const name = unique("scale");
  await cluster.createService(name, ["--replicas-max-per-node=2", "--constraint=node.hostname==host1"]);
  await cluster.waitForReplicas(name, 1);
  await page.goto(`/services/${name}`);
  const dialog = await open(page, "Scale");
  await expect(button(dialog, "Scale")).toBeDisabled();
  await dialog.getByLabel("Replicas").fill("99999");
  await expect(dialog.getByRole("alert")).toContainText("at most 1000 replicas");
  await dialog.getByLabel("Replicas").fill("3");
  await expect(tasks(dialog)).toHaveText([/^Pending/, /^Start.*host1/]);
  await expectAccessible(page);
  await dialog.getByLabel("Replicas").fill("2");
  await expect(dialog).toContainText(`service scale '${name}=2'`);

  await cluster.orca("service", "update", "--detach", "--label-add=owner=someone", name);
  await button(dialog, "Scale").click();
  await expect(dialog.getByRole("alert")).toContainText("has changed since the preview");
  expect(await inspect(cluster, name, ".Spec.Mode.Replicated.Replicas")).toBe("1");
  await button(dialog, "Preview again").click();
  await confirm(dialog, "Scale");
  await cluster.waitForReplicas(name, 2);
  expect(await inspect(cluster, name, ".Spec.Labels.owner")).toBe("someone");
});

test("a service restarts and rolls back", async ({ page, cluster, unique }) => {
  const name = unique("restart");
  await cluster.createService(name, ["--env=MODE=first", "--update-monitor=100ms"]);
  await cluster.waitForReplicas(name, 1);
  await page.goto(`/services/${name}`);
  const dialog = await open(page, "Restart");
  await expect(dialog).toContainText("Expect downtime");
  await page.keyboard.press("Escape");
  await expect(button(page, "Restart")).toBeFocused();
  await confirm(await open(page, "Restart"), "Restart");
  expect(await inspect(cluster, name, ".Spec.TaskTemplate.ForceUpdate")).toBe("1");

  await cluster.orca("service", "update", "--detach", "--env-add=MODE=hunter2", name);
  await open(page, "Roll back");
  await expect(dialog).toContainText("environment.MODE");
  await expect(dialog).not.toContainText("hunter2");
  await button(dialog, "Reveal values").click();
  await expect(dialog).toContainText("hunter2");
  await confirm(dialog, "Roll back");
  expect(await environment(cluster, name)).toBe("[MODE=first]");
});

test("a project's containers restart in place with their dependents, and scale", async ({
  page,
  cluster,
  unique,
  defer,
}) => {
  const name = unique("project");
  const file = composeFile({ db: {}, app: { depends_on: { db: { condition: "service_started", restart: true } } } });
  defer(() => cluster.orca("compose", "-p", name, "down"));
  await cluster.host(1).orcaWithInput(file, "compose", "-p", name, "-f", "-", "up", "-d");
  const app = (field: string) => cluster.orca("container", "inspect", `--format={{${field}}}`, `${name}-app-1`);
  const [id, started] = [await app(".Id"), await app(".State.StartedAt")];
  await page.goto(`/services/${name}-db`);
  const dialog = await open(page, "Restart");
  await expect(tasks(dialog)).toHaveText([/^Restart.*app-1/, /^Restart.*db-1/]);
  await expect(dialog).toContainText(`compose -p ${name} restart db`);
  await confirm(dialog, "Restart");
  await expect.poll(() => app(".State.StartedAt")).not.toBe(started);
  expect(await app(".Id")).toBe(id);

  await open(page, "Scale");
  await dialog.getByLabel("Replicas").fill("2");
  await expect(dialog).toContainText(`compose -p ${name} scale 'db=2'`);
  await confirm(dialog, "Scale");
  const running = () => cluster.orca("container", "ls", "--format={{.Names}}");
  await expect.poll(running).toContain(`${name}-db-2`);
  // The command that the dialog shows works with the Compose file.
  await cluster.host(1).orcaWithInput(file, "compose", "-p", name, "-f", "-", "scale", "db=1");
  await expect.poll(running).not.toContain(`${name}-db-2`);
});

test("a stack rolls back to a release", async ({ page, cluster, unique }) => {
  const name = unique("stack");
  await cluster.deploy(name, composeFile({ web: { environment: ["MODE=first"] } }));
  await cluster.deploy(name, composeFile({ web: { environment: ["MODE=second"] }, extra: {} }));
  await page.goto(`/stacks/${name}/releases`);
  const dialog = await open(page, "Roll back to release 1");
  await expect(dialog.getByRole("heading", { name: `${name}_extra` })).toContainText("Will be removed");
  await expect(dialog).toContainText("environment.MODE");
  await expect(dialog).toContainText(`stack rollback ${name} 1`);
  await confirm(dialog, "Roll back");
  expect(await environment(cluster, `${name}_web`)).toBe("[MODE=first]");
  await expect.poll(() => cluster.orca("stack", "services", name)).not.toContain("extra");
});

test("restarts and rollbacks name their release, or refuse with the way out", async ({
  page,
  cluster,
  unique,
  defer,
}) => {
  const stack = unique("release");
  const web = `${stack}_web`;
  const update_config = { order: "start-first", failure_action: "pause", monitor: "1s" };
  const settings = {
    placement: { constraints: ["node.hostname==host1"] },
    update_config,
    rollback_config: { monitor: "1s" },
  };
  const deploy = (image: string, command = IDLE) => {
    const file = composeFile({ web: { image, command, deploy: settings } });
    return cluster.host(1).orcaWithInput(file, "stack", "deploy", "--detach=false", "-c", "-", stack);
  };
  const rollout = () => inspect(cluster, web, ".UpdateStatus.State");
  const notifications = page.getByRole("region", { name: "Notifications" });
  defer(() => cluster.remove("stack", stack));

  await deploy("shop/web:1.4.0");
  await expect(deploy("shop/web:1.5.0", ["false"])).rejects.toThrow();
  await page.goto(`/services/${web}`);
  await expect(page.locator('dt:text-is("Image") + dd')).toHaveText("shop/web:1.4.0");
  const dialog = await open(page, "Restart");
  await expect(dialog.getByRole("alert")).toContainText("only try image shop/web:1.5.0 (release 2) again");
  await expect(dialog.getByRole("alert")).toContainText(`orca service rollback ${web}`);
  await expect(button(dialog, "Restart")).toBeDisabled();
  await page.keyboard.press("Escape");

  await open(page, "Roll back");
  await expect(dialog).toContainText("will run image shop/web:1.4.0 (release 1) in place of shop/web:1.5.0");
  await confirm(dialog, "Roll back");
  await expect(notifications).toContainText("will run image shop/web:1.4.0 (release 1) in place of");
  await expect.poll(rollout).toBe("rollback_completed");

  await confirm(await open(page, "Restart"), "Restart");
  await expect(notifications).toContainText(
    `Restarting ${web}. Service ${web} will run image shop/web:1.4.0 (release 1).`,
  );
  await expect.poll(rollout).toBe("completed");
  await open(page, "Roll back");
  await expect(dialog.getByRole("alert")).toContainText("was a restart");
  await expect(dialog.getByRole("alert")).toContainText(`orca stack history ${stack}`);
  await expect(button(dialog, "Roll back")).toBeDisabled();
  await page.keyboard.press("Escape");

  await deploy("shop/api:2.1.3");
  await cluster.orca("stack", "rollback", "--detach=false", stack, "1");
  await open(page, "Roll back");
  await expect(dialog).toContainText("will run image shop/api:2.1.3 (release 3)");
  await expect(dialog).toContainText("goes forward to the version that it abandoned");

  await page.goto(`/stacks/${stack}/releases`);
  await expect(await open(page, "Roll back to release 2")).toContainText("Release 2 failed when it was deployed");
});

test("scaling warns of replicas that get an empty volume", async ({ page, cluster, unique, defer }) => {
  const name = unique("split");
  defer(() => cluster.remove("volume", name));
  await cluster.createService(name, [`--mount=src=${name},dst=/data`, "--constraint=node.hostname==host1"]);
  await cluster.waitForReplicas(name, 1);
  await cluster.orca("service", "update", "--detach", "--constraint-rm=node.hostname==host1", name);

  await page.goto(`/services/${name}`);
  const dialog = await open(page, "Scale");
  await dialog.getByLabel("Replicas").fill("3");
  await expect(dialog).toContainText(`Each node has its own copy of volume ${name}. Replicas on host2, host3 start`);
});

test("a volume that a container uses does not begin to move", async ({ page, cluster, unique, defer }) => {
  const project = unique("user");
  const standalone = unique("solo");
  const file = composeFile({ db: { volumes: ["data:/data"] } }, { volumes: { data: {} } });
  defer(() => cluster.orca("compose", "-p", project, "down", "--volumes"));
  await cluster.host(1).orcaWithInput(file, "compose", "-p", project, "-f", "-", "up", "-d");
  defer(() => cluster.remove("volume", standalone, 2));
  defer(() => cluster.host(2).orca("rm", "-f", standalone));
  await cluster.host(2).orca("run", "-d", "--name", standalone, "-v", `${standalone}:/data`, IMAGE, ...IDLE);

  for (const [volume, container] of [
    [`${project}_data`, `${project}-db-1`],
    [standalone, standalone],
  ] as const) {
    const refusal = `annot move volume ${volume}: container ${container} uses it`;
    await page.goto(`/volumes?q=${volume}`);
    const dialog = await open(page, `Move ${volume}`);
    await dialog.getByLabel("Target node").selectOption({ label: "host3" });
    await expect(dialog.getByRole("alert")).toContainText(refusal);
    await expect(button(dialog, "Move")).toBeDisabled();

    // With `--detach`, the command would succeed if the move began.
    await expect(cluster.orca("volume", "move", "--detach", "--to=host3", volume)).rejects.toThrow(refusal);
  }
});

test("a canary is aborted, and the next one promoted", async ({ page, cluster, unique }) => {
  const name = unique("canary");
  await cluster.createService(name, [
    "--env=MODE=stable",
    "--update-canary=weight=0,promote=manual",
    "--update-monitor=100ms",
    "--rollback-monitor=100ms",
  ]);
  await cluster.waitForReplicas(name, 1);
  await page.goto(`/services/${name}`);
  await cluster.orca("service", "update", "--detach", "--env-add=MODE=bad", name);
  await confirm(await open(page, "Abort canary"), "Abort canary");
  expect(await environment(cluster, name)).toBe("[MODE=stable]");
  await expect(button(page, "Abort canary")).toBeHidden();
  await expect.poll(() => inspect(cluster, name, ".UpdateStatus.State")).toBe("rollback_completed");

  await cluster.orca("service", "update", "--detach", "--env-add=MODE=good", name);
  const dialog = await open(page, "Promote");
  await expect(tasks(dialog)).toHaveCount(1);
  await expect(dialog).not.toContainText("Expect downtime");
  await confirm(dialog, "Promote");
  await expect.poll(() => inspect(cluster, name, ".UpdateStatus.State")).toBe("completed");
  expect(await environment(cluster, name)).toBe("[MODE=good]");
});

test("a scheduled job runs now, but not twice at a time", async ({ page, cluster, unique }) => {
  const name = unique("job");
  const distantMonth = ((new Date().getMonth() + 6) % 12) + 1;
  await cluster.createService(name, [`--schedule=0 3 1 ${distantMonth} *`]);
  await page.goto(`/services/${name}`);
  await confirm(await open(page, "Run now"), "Run now");
  await expect.poll(() => cluster.orca("service", "ps", "--format={{.CurrentState}}", name)).toContain("Running");
  const dialog = await open(page, "Run now");
  await expect(dialog.getByRole("alert")).toContainText("in progress");
  await expect(button(dialog, "Run now")).toBeDisabled();
});

test("a volume's move is cancelled by an admin only, and the next one completes", async ({
  page,
  browser,
  cluster,
  unique,
  defer,
  startDashboard,
}) => {
  const name = unique("move");
  for (const host of [1, 2]) defer(() => cluster.remove("volume", name, host));
  // The task cannot stop before the file exists, which holds the move in a phase that can be cancelled.
  const script = "trap 'until [ -e /data/free ]; do sleep 0.2; done; exit' TERM; echo ready; sleep 86400 & wait";
  const flags = [`--mount=src=${name},dst=/data`, "--stop-grace-period=10m", "--constraint=node.hostname!=host3"];
  await cluster.createService(name, flags, ["sh", "-c", script]);
  await cluster.waitForReplicas(name, 1);
  await expect.poll(() => cluster.orca("service", "logs", name)).toContain("ready");
  const source = cluster.host((await placement(cluster, name)).startsWith("host1") ? 1 : 2);
  const target = cluster.host(3 - source.number);
  const container = (await source.orca("container", "ls", "-q", `--filter=name=${name}`)).trim();
  // The container may exit before the command reports its result.
  const release = () => source.orca("container", "exec", container, "touch", "/data/free").catch(() => {});
  defer(release);

  await page.goto(`/volumes?q=${name}`);
  async function move() {
    const dialog = await open(page, `Move ${name}`);
    // The managers refuse the move until the nodes have reported the current state of the volume.
    await expect(async () => {
      await dialog.getByLabel("Target node").selectOption("");
      await dialog.getByLabel("Target node").selectOption({ label: target.name });
      await expect(tasks(dialog).or(dialog.getByRole("alert"))).toBeVisible();
      expect(await dialog.textContent()).toContain(`volume move --from ${source.name} --to ${target.name} ${name}`);
    }).toPass();
    await expect(dialog).toContainText("Expect downtime");
    await confirm(dialog, "Move");
  }
  await move();

  const viewer = await browser.newPage();
  defer(() => viewer.close());
  await (await startDashboard({ role: "viewer" })).signIn(viewer);
  const request = { action: "cancelMove", volume: name, node: await nodeId(cluster, source.name) };
  expect((await send(viewer, "preview", request)).status).toBe(403);

  await confirm(await open(page, `Cancel move of ${name}`), "Cancel move");
  await expect(page.getByRole("table", { name: "Recent moves" }).getByRole("row", { name })).toContainText("Cancelled");
  await release();
  await expect.poll(() => placement(cluster, name)).toContain(`${source.name} Running`);
  await move();
  await expect.poll(() => placement(cluster, name)).toContain(`${target.name} Running`);
  expect(await cluster.orca("container", "exec", `${name}.1`, "ls", "/data")).toContain("free");
});

test("a node is drained and activated", { tag: "@disruptive" }, async ({ page, cluster, unique, defer }) => {
  const name = unique("drain");
  await cluster.createService(name, ["--constraint=node.hostname==host3"]);
  await cluster.waitForReplicas(name, 1);
  defer(() => cluster.orca("node", "update", "--availability=active", "host3"));
  await page.goto(`/nodes/${await nodeId(cluster, "host3")}`);
  const dialog = await open(page, "Drain");
  await expect(tasks(dialog).filter({ hasText: name })).toHaveText(/^Pending/);
  await expect(dialog).toContainText("node drain host3");
  await confirm(dialog, "Drain");
  await expect.poll(() => placement(cluster, name)).toMatch(/^\s*Pending.*\s*$/);

  await open(page, "Activate");
  await expect(tasks(dialog).filter({ hasText: name })).toHaveText(/^Start.*host3/);
  await confirm(dialog, "Activate");
  await expect.poll(() => placement(cluster, name)).toContain("host3 Running");
});

for (const role of ["viewer", "deployer"] as const) {
  test.describe(role, () => {
    test.use({ role });

    test("sees only permitted actions, and the daemon refuses the others", async ({ page, cluster }) => {
      const node = await nodeId(cluster, "host3");
      const pages = [
        { path: "/services/shop_web", content: "averages over", isOwn: true },
        { path: "/stacks/shop/releases", content: "1.5.0", isOwn: true },
        { path: "/services/hostile", content: "averages over" },
        { path: `/nodes/${node}`, content: "averages over" },
        { path: "/volumes", content: "shop_data" },
      ];
      for (const { path, content, isOwn } of pages) {
        await page.goto(path);
        await expect(page.getByRole("main")).toContainText(content);
        const actions = page.getByRole("button", { name: /^(Scale$|Roll back to|Drain$|Move \w)/ });
        await expect(actions).toHaveCount(isOwn && role === "deployer" ? 1 : 0);
      }
      expect((await send(page, "preview", { action: "restart", service: "hostile" })).status).toBe(403);
      expect((await send(page, "preview", { action: "drain", node })).status).toBe(403);
    });
  });
}

test.describe("deployer", () => {
  test.use({ role: "tenant" });

  test("cannot preview the end of an admin's maintenance", async ({ page, cluster, unique }) => {
    const name = unique("sandbox_web");
    const flags = ["--replicas=0", "--label=com.docker.stack.namespace=sandbox", `--route=${unique("held")}.test:80`];
    await cluster.createService(name, flags);
    await cluster.orca("route", "maintenance", "on", name);

    await page.goto(`/services/${name}`);
    const dialog = await open(page, "End maintenance");
    await expect(dialog.getByRole("alert")).toContainText("only an admin can change or end it");
    await expect(button(dialog, "End maintenance")).toBeDisabled();
  });

  test("scales a service of its own stack", async ({ page, cluster, unique }) => {
    const name = unique("sandbox_web");
    await cluster.createService(name, ["--replicas=0", "--label=com.docker.stack.namespace=sandbox"]);
    await page.goto(`/services/${name}`);
    const dialog = await open(page, "Scale");
    await dialog.getByLabel("Replicas").fill("1");
    await confirm(dialog, "Scale");
    expect(await inspect(cluster, name, ".Spec.Mode.Replicated.Replicas")).toBe("1");
  });
});
