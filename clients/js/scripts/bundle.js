// Builds the bundle for a script tag, and the CommonJS modules that Jest and Metro load.

import fs from "node:fs";
import { build } from "esbuild";

const { name, version, license } = JSON.parse(fs.readFileSync("package.json", "utf8"));

await build({
  entryPoints: ["src/index.ts"],
  outfile: `dist/${name}.min.js`,
  bundle: true,
  minify: true,
  target: "es2022",
  globalName: "ciqadamq",
  banner: { js: `/*! ${name} ${version}, ${license} */` },
});

await build({
  entryPoints: ["src/index.ts", "src/node.ts"],
  outdir: "dist",
  outExtension: { ".js": ".cjs" },
  bundle: true,
  packages: "external",
  platform: "node",
  format: "cjs",
  target: "es2022",
});
