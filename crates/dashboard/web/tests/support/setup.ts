import { cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Cluster } from "./cluster";
import { OUTPUT } from "./environment";
import { Prompt, parseSockets } from "./prompt";
import { seed } from "./seed";

/** Starts and seeds the cluster for the whole run, unless one is given. Returns the function that removes it. */
export default async function setup(): Promise<(() => Promise<void>) | undefined> {
  if (process.env.ORCA_TEST_CLUSTER) return undefined;
  if (process.getuid?.() !== 0) throw new Error("these tests create namespaces and containers, so they need root");
  const dir = await mkdtemp(join(tmpdir(), "orca-dashboard-"));
  const prompt = new Prompt(dir);
  let sockets: string[] = [];
  const teardown = async () => {
    const saveLog = (socket: string, index: number) =>
      cp(new URL("../daemon.log", socket).pathname, join(OUTPUT, `host${index + 1}.log`));
    await Promise.allSettled(sockets.map(saveLog));
    await prompt.close();
    await rm(dir, { recursive: true });
  };
  try {
    sockets = parseSockets(await prompt.response());
    await seed(await Cluster.attach(dir));
  } catch (error) {
    await teardown();
    throw error;
  }
  process.env.ORCA_TEST_CLUSTER = dir;
  return teardown;
}
