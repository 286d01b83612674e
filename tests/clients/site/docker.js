// Stands in for `docker`, with the commands and options that docs/operating/one-server.md and restore.sh use.
// The real Compose reads the site's files. Anything else is an error, so a new command on the page cannot pass untested.

const assert = require("node:assert/strict");
const { spawnSync } = require("node:child_process");
const fs = require("node:fs");
const { isDeepStrictEqual, parseArgs } = require("node:util");
const containers = require("./containers.js");
const { BUILD_OPTIONS } = require("./images.js");
const { run, until } = require("./programs.js");

const { CIQADAMQ_COMPOSE: COMPOSE } = process.env;
const flag = (short) => ({ type: "boolean", ...(short && { short }) });
const value = (short) => ({ type: "string", ...(short && { short }) });

/** Docker's options end at the first other word. */
function parse(args, options) {
  const { tokens } = parseArgs({ args, options, strict: false, tokens: true });
  const end = tokens.find(({ kind }) => kind === "positional")?.index ?? args.length;
  return { ...parseArgs({ args: args.slice(0, end), options }).values, words: args.slice(end) };
}

const services = () => JSON.parse(run(COMPOSE, "config", "--format=json")).services;
const pass = (program, ...words) => spawnSync(program, words, { stdio: "inherit" }).status;

async function waitHealthy(name) {
  console.error(`waiting for ${name}`);
  await until(() => containers.isHealthy(name));
}

async function bringUp(name, all, hasDependencies) {
  for (const dependency of hasDependencies ? Object.keys(all[name].depends_on ?? {}) : []) {
    await bringUp(dependency, all, true);
    await waitHealthy(dependency);
  }
  if (containers.list().includes(name)) {
    if (isDeepStrictEqual(containers.read(name).service, all[name])) return;
    await containers.stop(name);
  }
  await containers.start(name, all[name]);
}

async function stopAll(names, signal) {
  for (const name of containers.list().filter((name) => names.includes(name))) await containers.stop(name, signal);
}

const COMPOSE_COMMANDS = {
  config: (args) => pass(COMPOSE, "config", ...args),
  async up(args) {
    const { words, wait, "no-deps": isAlone } = parse(args, { detach: flag("d"), wait: flag(), "no-deps": flag() });
    const all = services();
    const names = words.length ? words : Object.keys(all);
    for (const name of names) await bringUp(name, all, !isAlone);
    for (const name of wait ? names : []) await waitHealthy(name);
    await containers.waitForNames();
  },
  down: (args) => assert.deepEqual(args, []) ?? stopAll(Object.keys(services())),
  stop: (names) => stopAll(names),
  kill: (names) => stopAll(names, "SIGKILL"),
  async restart(names) {
    for (const name of names.length ? names : containers.list()) {
      const { service } = containers.read(name);
      await containers.stop(name);
      await containers.start(name, service);
    }
    await containers.waitForNames();
  },
  exec(args) {
    const [name, ...command] = parse(args, { "no-tty": flag("T") }).words;
    return containers.exec(name, command);
  },
  run(args) {
    const [name, ...command] = parse(args, { rm: flag(), "no-deps": flag(), "no-tty": flag("T") }).words;
    return containers.runOnce({ ...services()[name], command });
  },
};

const COMMANDS = {
  build(args) {
    const { file, tag, words } = parse(args, { file: value("f"), tag: value("t") });
    return pass("buildah", "bud", "-q", "--format=docker", "-f", file, "-t", tag, ...BUILD_OPTIONS[file], ...words);
  },
  run(args) {
    const { user, volume, words } = parse(args, { rm: flag(), user: value(), volume: value("v") });
    const [source, target] = volume.split(":");
    const [image, ...command] = words;
    return containers.runOnce({ image, user, command, volumes: [{ source, target }] });
  },
  // All servers share Buildah's store, so only the names travel.
  save: (images) => console.log(images.join("\n")),
  load: () => void fs.readFileSync(0),
  compose: ([command, ...args]) => COMPOSE_COMMANDS[command](args),
};

const [command, ...args] = process.argv.slice(2);
Promise.resolve(COMMANDS[command](args)).then((status) => process.exit(status === null ? 1 : (status ?? 0)));
