// The containers of one server, under Buildah. Each has a network namespace on the server's bridge, as in Docker.
// A container here has no limit on its memory and no processes of its own, and nothing restarts it.

const { spawn, spawnSync } = require("node:child_process");
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { ROOTS, localName } = require("./images.js");
const { PUBLIC_ADDRESS } = require("./network.js");
const { ip, run, until } = require("./programs.js");

const { RIG, SERVER } = process.env;
const NETWORK = "172.18.0";
const RUNNING = `${SERVER}/running`;
const HOSTS_CACHE_MS = 5000;

const list = () => fs.readdirSync(RUNNING);
const read = (name) => JSON.parse(fs.readFileSync(`${RUNNING}/${name}`));
const inspect = (image) => JSON.parse(run("buildah", "inspect", "--type=image", localName(image))).Docker.config;

/** Like Docker's DNS, the file has only the containers that run. */
function writeNames() {
  const lines = list().map((name) => `${read(name).address} ${name}\n`);
  fs.writeFileSync(`${SERVER}/hosts`, fs.readFileSync(`${RIG}/hosts`) + lines.join(""));
}

/**
 * Waits until every container can resolve the names of those that have started.
 * Docker's DNS has a name at once, but programs in Go, such as Caddy, keep their copy of the file for five seconds.
 */
function waitForNames() {
  return sleep(Math.max(0, fs.statSync(`${SERVER}/hosts`).mtimeMs + HOSTS_CACHE_MS - Date.now()));
}

/** Each start gets a new address. */
function connect(name) {
  fs.appendFileSync(`${SERVER}/starts`, ".");
  const number = fs.statSync(`${SERVER}/starts`).size + 1;
  ip(`netns add ${name}`);
  ip(`link add link${number} type veth peer name eth0 netns ${name}`);
  ip(`link set link${number} master bridge up`);
  ip(`-n ${name} address add ${NETWORK}.${number}/24 dev eth0`);
  for (const device of ["lo", "eth0"]) ip(`-n ${name} link set ${device} up`);
  ip(`-n ${name} route add default via ${NETWORK}.1`);
  run("ip", "netns", "exec", name, "sh", "-c", "echo 0 > /proc/sys/net/ipv4/ip_unprivileged_port_start");
  return `${NETWORK}.${number}`;
}

/** `action` is -A or -D. */
function publish(action, { service, address }) {
  for (const { host_ip, published, target } of service.ports ?? []) {
    const rule = host_ip === "127.0.0.1" ? `OUTPUT -d ${host_ip}` : `PREROUTING -d ${PUBLIC_ADDRESS}`;
    const words = `-w -t nat ${action} ${rule} -p tcp --dport ${published} -j DNAT --to ${address}:${target}`;
    run("iptables", ...words.split(" "));
  }
}

/** Returns the new container, and the words for Buildah that run it. `service` is as `compose config` prints it. */
function create(service) {
  const image = inspect(service.image);
  const container = run(
    "buildah",
    "from",
    "--pull-never",
    "--dns=none",
    "--ulimit=nofile=8192:8192",
    localName(service.image),
  );
  // Of two mounts at one path, Buildah takes either. So it must add none for the image's volumes, or for the names.
  for (const path of Object.keys(image.Volumes ?? {})) run("buildah", "config", `--volume=${path}-`, container);
  const mounts = [
    `${SERVER}/hosts:/etc/hosts:ro`,
    `${RIG}/resolv.conf:/etc/resolv.conf:ro`,
    `${RIG}/roots.pem:${ROOTS}:ro`,
  ];
  for (const { source, target, read_only } of service.volumes) {
    // Docker creates a missing directory too, and gives it to root.
    fs.mkdirSync(source, { recursive: true });
    mounts.push(`${source}:${target}:${read_only ? "ro" : "rw"}`);
  }
  if (service.read_only) mounts.push(`${RIG}/empty:/var/tmp:ro`);
  if (service.read_only && !service.tmpfs?.includes("/tmp")) mounts.push(`${RIG}/empty:/tmp:ro`);
  const variables = Object.entries(service.environment ?? {}).map(([name, value]) => `--env=${name}=${value}`);
  const options = [`--user=${service.user}`, ...variables, ...mounts.map((mount) => `--volume=${mount}`)];
  const command = service.entrypoint
    ? [...service.entrypoint, ...(service.command ?? [])]
    : [...(image.Entrypoint ?? []), ...(service.command ?? image.Cmd ?? [])];
  if (service.healthcheck?.disable) throw new Error("`up --wait` fails in Compose 2 for a disabled health check");
  const healthcheck = service.healthcheck?.test ?? image.Healthcheck?.Test;
  return { container, healthcheck, words: ["run", "--no-hosts", ...options, container, "--", ...command] };
}

/** Runs a container to its end, without a network. Returns its exit status. */
function runOnce(service) {
  const { container, words } = create(service);
  const { status } = spawnSync("unshare", ["--net", "buildah", ...words], { stdio: "inherit" });
  run("buildah", "rm", container);
  return status;
}

async function start(name, service) {
  const { container, healthcheck, words } = create(service);
  const state = { service, container, healthcheck, address: connect(name) };
  fs.writeFileSync(`${RUNNING}/${name}`, JSON.stringify(state));
  writeNames();
  publish("-A", state);
  const log = fs.openSync(`${SERVER}/${name}.log`, "a");
  const options = { stdio: ["ignore", log, log], detached: true };
  const buildah = spawn("ip", ["netns", "exec", name, "buildah", ...words], options);
  await until(() => mainProcess(name) || buildah.exitCode !== null, 100);
  buildah.unref();
}

const processes = (name) => ip(`netns pids ${name}`).split("\n").filter(Boolean);

/** The oldest process of the container that is not Buildah's. */
function mainProcess(name) {
  const isProgram = (pid) => {
    const { stdout } = spawnSync("readlink", [`/proc/${pid}/exe`], { encoding: "utf8" });
    return stdout && !/\/(buildah|ip)$|memfd/m.test(stdout);
  };
  return processes(name)
    .sort((first, second) => first - second)
    .find(isProgram);
}

/** Runs a command in a running container. Returns its exit status. */
function exec(name, command, stdio = "inherit") {
  const pid = list().includes(name) && mainProcess(name);
  if (!pid) throw new Error(`the service ${name} does not run`);
  const { service } = read(name);
  const [user, group] = service.user.split(":");
  const variables = Object.entries(service.environment ?? {}).map((pair) => pair.join("="));
  const enter = [`--target=${pid}`, "--net", "--mount", "--root", "--wd", `--setuid=${user}`, `--setgid=${group}`];
  const environment = ["/usr/bin/env", "-i", ...inspect(service.image).Env, ...variables];
  return spawnSync("nsenter", [...enter, ...environment, ...command], { stdio }).status;
}

/** Throws if the container has exited. */
function isHealthy(name) {
  const [kind, ...words] = read(name).healthcheck ?? ["CMD", "true"];
  return exec(name, kind === "CMD-SHELL" ? ["sh", "-c", ...words] : words, "ignore") === 0;
}

/** Unlike Docker, this never kills a container that ignores the signal, so the test notices that. */
async function stop(name, signal = "SIGTERM") {
  const state = read(name);
  const pid = mainProcess(name);
  if (pid) process.kill(pid, signal);
  await until(() => !fs.existsSync(`/proc/${pid}`), 100);
  spawnSync("sh", ["-c", `kill -KILL ${processes(name).join(" ")}`]);
  await until(() => processes(name).length === 0, 100);
  publish("-D", state);
  ip(`netns delete ${name}`);
  run("buildah", "rm", state.container);
  fs.rmSync(`${RUNNING}/${name}`);
  writeNames();
}

module.exports = { exec, isHealthy, list, read, runOnce, start, stop, waitForNames };
