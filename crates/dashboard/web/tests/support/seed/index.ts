// The example that tests and screenshots look at. Tests must not change it.

import { join } from "node:path";
import { type Cluster, HOSTILE, IDLE, IMAGE } from "../cluster";
import { REPOSITORY } from "../environment";
import { HEARTBEAT } from "../host";
import { run, waitUntil } from "../process";

const FILES = join(REPOSITORY, "crates/dashboard/web/tests/support/seed");
const SHOP_IMAGES = ["shop/web:1.4.0", "shop/web:1.5.0", "shop/api:2.1.3", "shop/db:16.4"];

export async function seed(cluster: Cluster): Promise<void> {
  await cluster.host(1).setHeartbeat(HEARTBEAT);
  await cluster.waitForManagers();
  await labelNodes(cluster);
  await createUsers(cluster);
  await importImages(cluster);
  await createProblems(cluster);
  await cluster.orca("up", "--detach", "-f", join(FILES, "blog.yml"));
  await cluster.orca("run", "--detach", "--name", "toolbox", "--label", `note=${HOSTILE}`, IMAGE, ...IDLE);
  await deployShop(cluster);
  await cluster.waitForReplicas("hostile", 1);
}

async function labelNodes(cluster: Cluster): Promise<void> {
  await cluster.orca("node", "update", "--label-add=zone=eu-1a", "host1");
  await cluster.orca("node", "update", "--label-add=zone=eu-1b", "host2");
  await cluster.orca("node", "update", "--label-add=zone=eu-1c", `--label-add=note=${HOSTILE}`, "host3");
}

async function createUsers(cluster: Cluster): Promise<void> {
  const create = (name: string, role: string, ...flags: string[]) =>
    cluster.orca("user", "create", name, "--role", role, "-o", join(cluster.dir, role), ...flags);
  await create("ann", "viewer");
  await create("ci", "deployer", "--stack=shop", "--stack=sandbox", "--read-all");
  await cluster.orca("user", "create", "tom", "--role=deployer", "--stack=sandbox", "-o", join(cluster.dir, "tenant"));
}

/** Creates all images from BusyBox, so that no registry is needed. */
async function importImages(cluster: Cluster): Promise<void> {
  await run(join(REPOSITORY, "tools/scripts/rootfs"), [cluster.dir, "busybox"]);
  for (const name of [IMAGE, ...SHOP_IMAGES]) {
    await cluster.orca("image", "import", "--change", `LABEL name=${name}`, join(cluster.dir, "busybox.tar"), name);
  }
  const archive = join(cluster.dir, "image.tar");
  await cluster.orca("save", "-o", archive, IMAGE);
  for (const host of cluster.hosts.slice(1)) await host.orca("load", "-i", archive);
}

/** Creates a failing service, a pending service, and one with hostile labels and logs. */
async function createProblems(cluster: Cluster): Promise<void> {
  const onHost1 = "--constraint=node.hostname==host1";
  const fail = "echo 'cannot connect to smtp.internal:25' >&2; exit 1";
  // The long delay keeps the service in one state for the whole run.
  await cluster.createService("mailer", [onHost1, "--restart-delay=6h"], ["sh", "-c", fail]);
  await cluster.createService("trainer", ["--constraint=node.labels.gpu==true"]);
  const escapes = String.raw`\033[31mred\033[0m \033]0;title\007\033[2Jescaped`;
  const script = `echo "$NOTE"; printf '${escapes}\\n'; ${IDLE[2]}`;
  const flags = [onHost1, `--label=note=${HOSTILE}`, `--container-label=note=${HOSTILE}`, `--env=NOTE=${HOSTILE}`];
  await cluster.createService("hostile", flags, ["sh", "-c", script]);
}

async function deployShop(cluster: Cluster): Promise<void> {
  await cluster
    .host(1)
    .orcaWithInput(
      "seed-db-password",
      "secret",
      "create",
      "--label=com.docker.stack.namespace=shop",
      "shop_db_password",
      "-",
    );
  await cluster.orca(
    "config",
    "create",
    "--label=com.docker.stack.namespace=shop",
    "shop_settings",
    join(FILES, "settings.toml"),
  );
  const deploy = ["stack", "deploy", "--detach=false", "shop", "-c", join(FILES, "shop.yml")];
  await cluster.orca(...deploy);
  await cluster.orca(...deploy, "-c", join(FILES, "shop-release-2.yml"));
  await cluster.orca("service", "run", "shop_backup");
  await waitUntil("the shop's route works", async () => (await cluster.host(1).request("shop.test"))[0] === 200);
}
