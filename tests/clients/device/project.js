// A user's new project, which has installed the client's tarball.

const { execFile } = require("node:child_process");
const fs = require("node:fs");
const path = require("node:path");
const { promisify } = require("node:util");
const { setup } = require("./support.js");

const TARBALL = path.join(require.resolve("ciqadamq-client"), "../../../../ciqadamq-client.tgz");
const PROJECT = path.join(setup.dir, "project");
/** The project must find every package in its own directory. */
const IN_PROJECT = { cwd: PROJECT, env: { ...process.env, NODE_PATH: "" } };

const read = (name) => fs.readFileSync(path.join(PROJECT, name), "utf8");
const run = (program, ...args) => promisify(execFile)(program, args, IN_PROJECT);
const builder = (name) => path.join(process.env.CIQADAMQ_WEB_BUILDERS, name);

function write(name, text) {
  const file = path.join(PROJECT, name);
  fs.mkdirSync(path.dirname(file), { recursive: true });
  fs.writeFileSync(file, text);
}

async function createProject(type = "module") {
  write("package.json", JSON.stringify({ private: true, type }));
  await run("npm", "install", "--prefer-offline", "--no-audit", "--no-fund", "--ignore-scripts", TARBALL);
}

module.exports = { IN_PROJECT, PROJECT, builder, createProject, read, run, write };
