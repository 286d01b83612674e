// Starts a broker with configs/chat.toml, the backend and the web site. Ctrl-C stops all and deletes the data.

const { spawn } = require("node:child_process");
const { randomBytes } = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const path = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { startBackend } = require("./backend.js");
const { startSite } = require("./site.js");

const START_MS = 60_000;
/** So short that a visitor can overflow a queue by hand. */
const QUEUE_LENGTH = 10;

/** @param {number} count */
async function freeAddresses(count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => /** @type {net.AddressInfo} */ (server.address()).port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports.map((port) => `127.0.0.1:${port}`);
}

/**
 * Runs the broker in a temporary directory. When either process ends, so does the other. Returns the directory.
 * @param {string} config
 * @param {string} token
 */
function startBroker(config, token) {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), "ciqadamq-chat-"));
  fs.writeFileSync(path.join(cwd, "config.toml"), config);
  const binary = process.env.CIQADAMQ_BIN ? path.resolve(process.env.CIQADAMQ_BIN) : "ciqadamq";
  const env = { PATH: process.env.PATH, API_TOKEN: token, RUST_LOG: "error" };
  const broker = spawn(binary, [], { cwd, env, stdio: ["ignore", "inherit", "inherit"] });
  broker.on("error", (error) => fail(`cannot start ${binary}: ${error.message}; set CIQADAMQ_BIN`));
  broker.on("exit", (code) => fail(`the broker ended with code ${code}`));
  process.on("exit", () => {
    // Its data is deleted, so it need not shut down in order.
    broker.kill("SIGKILL");
    fs.rmSync(cwd, { recursive: true, force: true, maxRetries: 5 });
  });
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(0));
  return cwd;
}

/** @param {string} apiUrl */
async function waitUntilReady(apiUrl) {
  const deadline = Date.now() + START_MS;
  while (!(await fetch(`${apiUrl}/ready`).catch(() => null))?.ok) {
    if (Date.now() > deadline) throw new Error("the broker did not become ready");
    await sleep(100);
  }
}

/** @param {string} reason */
function fail(reason) {
  console.error(`error: ${reason}`);
  process.exit(1);
}

/**
 * Returns configs/chat.toml with these listeners and the example's limits.
 * @param {{ tcp: string, ws: string, api: string }} addresses
 */
function configure({ tcp, ws, api }) {
  const listeners = `[api]\naddr = "${api}"\n\n[mqtt]\ntcp_addr = "${tcp}"\nws_addr = "${ws}"`;
  const config = fs
    .readFileSync(path.join(__dirname, "../../configs/chat.toml"), "utf8")
    .replace("[mqtt]", listeners)
    .replace(/^max_mqueue_len = .*/m, `max_mqueue_len = ${QUEUE_LENGTH}`);
  const wait = process.env.PUSH_WAIT_SECS;
  return wait ? config.replace(/^push_wait_secs = .*/m, `push_wait_secs = ${wait}`) : config;
}

async function main() {
  const [tcp, ws, api] = await freeAddresses(3);
  const token = randomBytes(16).toString("hex");
  const dir = startBroker(configure({ tcp, ws, api }), token);
  await waitUntilReady(`http://${api}`);

  const [apiUrl, mqttUrl, secret] = [`http://${api}`, `mqtt://${tcp}`, randomBytes(16).toString("hex")];
  const historyFile = path.join(dir, "history.jsonl");
  const backend = await startBackend({ apiUrl, mqttUrl, token, secret, historyFile });
  const siteUrl = await startSite(Number(process.env.PORT ?? 3000), `ws://${ws}`, backend, historyFile);
  const variables = `API_URL=${apiUrl} MQTT_URL=${mqttUrl} API_TOKEN=${token} BACKEND_SECRET=${secret}`;
  console.log(`another backend: ${variables} HISTORY_FILE=${historyFile} node ${path.join(__dirname, "backend.js")}`);
  console.log(`console: http://${api}/console with the token ${token}`);
  console.log(`chat: ${siteUrl}`);
}

main().catch((error) => fail(error.message));
