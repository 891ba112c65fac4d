// Bundles the dashboard. Usage: node build.mjs [DIRECTORY], by default `dist`.
// The output is index.html, third-party-notices.txt and assets/, where every file has a content hash in its name.

import { readFile, rm, writeFile } from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import { notices } from "./notices.mjs";

const root = dirname(fileURLToPath(import.meta.url));
const output = resolve(process.argv[2] ?? join(root, "dist"));
const assets = join(output, "assets");
const inputs = [];

/** Bundles one entry point, and returns the URLs of its output files. */
async function bundle(entryPoint, options) {
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: [entryPoint],
    outdir: assets,
    publicPath: "/assets",
    entryNames: "[name]-[hash]",
    // The first versions with the CSS function light-dark().
    target: ["chrome123", "firefox120", "safari17.5"],
    loader: { ".svg": "file" },
    bundle: true,
    minify: true,
    metafile: true,
    ...options,
  });
  inputs.push(...Object.keys(metafile.inputs));
  return Object.keys(metafile.outputs).map((path) => `/assets/${basename(path)}`);
}

await rm(assets, { recursive: true, force: true });
const urls = [
  ...(await bundle("src/main.tsx", { format: "esm", splitting: true })),
  ...(await bundle("src/boot.ts", { format: "iife" })),
];

const template = await readFile(join(root, "src/index.html"), "utf8");
const page = template.replace(/\{\{([\w-]+)(\.\w+)\}\}/g, (_, name, extension) => {
  const url = urls.find((url) => url.startsWith(`/assets/${name}-`) && url.endsWith(extension));
  if (!url) throw new Error(`src/index.html refers to ${name}${extension}, which is not in the bundle`);
  return url;
});
await writeFile(join(output, "index.html"), page);
await writeFile(join(output, "third-party-notices.txt"), await notices(root, inputs));
