// Builds the bundle for a script tag, and the notices of the third-party code in it.

import fs from "node:fs";
import { build } from "esbuild";

const NOTICES = "THIRD-PARTY-NOTICES";
/**
 * The bundle has the browser build of MQTT.js, whose readable form names the source of each part in a comment. The
 * polyfills among them are development dependencies only for their licence files.
 */
const READABLE_BUILD = "node_modules/mqtt/dist/mqtt.js";
const SOURCE_COMMENT = /^ *\/\/ .*node_modules\/((?:@[^/]+\/)?[^/]+)\//gm;
/** No comment names these packages, because other parts contain them. */
const INLINED = ["base64-js", "ieee754", "worker-factory", "worker-timers-worker"];

const read = (path) => fs.readFileSync(path, "utf8");
const { name, version, license } = JSON.parse(read("package.json"));

function noticeOf(part) {
  const dir = `node_modules/${part}`;
  const files = fs.readdirSync(dir).filter((file) => /^(licen[cs]e|copying|notice)/i.test(file));
  if (files.length === 0) throw new Error(`${dir} has no licence file`);
  const heading = `${part}: ${JSON.parse(read(`${dir}/package.json`)).license}`;
  return ["=".repeat(80), heading, ...files.map((file) => read(`${dir}/${file}`).trim())].join("\n\n");
}

await build({
  entryPoints: ["src/index.ts"],
  outfile: `dist/${name}.min.js`,
  bundle: true,
  minify: true,
  target: "es2022",
  globalName: "ciqadamq",
  banner: { js: `/*! ${name} ${version}, ${license}. ${NOTICES} in its npm package has the other licences. */` },
});

const named = Array.from(read(READABLE_BUILD).matchAll(SOURCE_COMMENT), ([, part]) => part);
const parts = [...new Set(["mqtt", ...named, ...INLINED])].sort();
const introduction = `The bundle of ${name} ${version} contains code from the following npm packages.`;
fs.writeFileSync(`dist/${NOTICES}`, `${[introduction, ...parts.map(noticeOf)].join("\n\n")}\n`);
