// Collects the licences of the npm packages in the bundle, which require that their notices are distributed with it.

import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";

/** The licences that the bundle may contain. */
const ALLOWED = ["Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "ISC", "MIT"];

async function notice(directory) {
  const { name, version, license } = JSON.parse(await readFile(join(directory, "package.json"), "utf8"));
  if (!ALLOWED.includes(license)) throw new Error(`${name} has the licence ${license}, which is not allowed`);
  const file = (await readdir(directory)).find((file) => /^licen[cs]e/i.test(file));
  if (!file) throw new Error(`${name} has no licence file`);
  const text = await readFile(join(directory, file), "utf8");
  return `${"=".repeat(80)}\n${name} ${version} (${license})\n\n${text.trim()}\n`;
}

/** Returns the notices of the packages that contain `inputs`, which are paths relative to `root`. */
export async function notices(root, inputs) {
  const directories = new Set(inputs.flatMap((path) => path.match(/^.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []));
  const sections = await Promise.all([...directories].sort().map((directory) => notice(join(root, directory))));
  return ["The web UI of `orca dashboard` contains the following third-party software.\n", ...sections].join("\n");
}
