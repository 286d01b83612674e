// Checks how a printed client receives messages. tests/e2e/interop/clients/receiving.rs sets the environment.
// Usage: node receiving.js STORY

const assert = require("node:assert/strict");
const { fork } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { compileFunction } = require("node:vm");
const mqtt = require("mqtt");

const BACKLOG = 3000;
const KILLED_AFTER = 300;
const WAIT_MS = 60000;
const { page, javascript, url, phone, backend, file } = JSON.parse(process.env.SETUP);

/** @type {string[]} */
const warnings = [];
console.warn = (line) => warnings.push(line);
const guide = compileFunction(`${javascript}\nreturn { connect, decode }`, ["require"])(require);

const ids = (count) => Array.from({ length: count }, (_, number) => String(number));
const text = (id) => JSON.stringify({ kind: "text", room: "lobby", from: "sender", id, text: "hello" });
const storedIds = () => fs.readFileSync(file, "utf8").split("\n").slice(0, -1);

/** @param {() => unknown} condition */
async function until(condition) {
  const deadline = Date.now() + WAIT_MS;
  while (!condition()) {
    assert.ok(Date.now() < deadline, `timed out: ${condition}`);
    await sleep(100);
  }
}

/** @returns {import("mqtt").MqttClient} */
function connect(onMessage) {
  const app = { onMessage, onEpoch() {} };
  const clientId = phone.username;
  if (page === "clients.md") return guide.connect({ ...phone, url, clientId }, app);
  // The client sends its token as the password, so a password can stand in for it.
  const login = { clientId, sub: phone.username, token: phone.password };
  const filters = [`chat/${phone.userid}/#`];
  return require("../oidc/guide.js").connect(url, { ...login, filters, decode: guide.decode }, app);
}

/** Leaves these payloads in the queue of the phone's new session. */
async function queue(payloads) {
  const client = connect(() => {});
  await new Promise((resolve) => client.on("packetreceive", ({ cmd }) => cmd === "suback" && resolve()));
  await client.endAsync();
  const publisher = await mqtt.connectAsync(url, { ...backend, protocolVersion: 5 });
  await Promise.all(
    payloads.map((payload) => publisher.publishAsync(`chat/${phone.userid}/text`, payload, { qos: 2 })),
  );
  return publisher;
}

/** Like a database, this app writes one message after another. The system kills it before the write of `fatalId`. */
function runApp(fatalId) {
  let writes = Promise.resolve();
  connect(({ id }) => {
    writes = writes.then(async () => {
      await sleep(1);
      if (id === fatalId) process.kill(process.pid, "SIGKILL");
      await fs.promises.appendFile(file, `${id}\n`);
    });
    return writes;
  });
}

const STORIES = {
  async kill() {
    const publisher = await queue(ids(BACKLOG).map(text));
    const [, signal] = await once(fork(__filename, ["app"], { timeout: WAIT_MS }), "exit");
    assert.equal(signal, "SIGKILL");
    assert.equal(storedIds().length, KILLED_AFTER);

    await publisher.publishAsync(`chat/${phone.userid}/text`, text("last"), { qos: 1 });
    runApp();
    // Each deadline covers a part of the backlog, because a busy machine can need minutes for all of it.
    const isComplete = () => storedIds().includes("last");
    while (!isComplete()) {
      const wanted = storedIds().length + 100;
      await until(() => isComplete() || storedIds().length >= wanted);
    }
    const stored = [...new Set(storedIds())].slice(0, -1);
    assert.equal(stored.length, BACKLOG);
    assert.deepEqual(stored, ids(BACKLOG));
  },

  async unreadable() {
    const notJson = ["hello", "", Buffer.from([0xff])];
    const wrongShapes = ["null", "7", "[]", '{"kind": "text"}', '{"kind": "edit"}', text({})];
    const unreadable = [...notJson, ...wrongShapes];
    // The app decides about an object of another kind, or without one.
    const readable = [text("0"), '{"id": "1"}', '{"kind": "novel", "id": "2"}'];
    await queue([...unreadable, ...readable]);
    const stored = [];
    const acknowledgements = acknowledgementsOf(connect((message) => stored.push(message.id)));
    await until(() => acknowledgements.length === unreadable.length + readable.length);
    assert.deepEqual(stored, ids(readable.length));
    assert.equal(warnings.filter((line) => line.includes(`chat/${phone.userid}/text`)).length, unreadable.length);
  },

  async failure() {
    await queue(ids(3).map(text));
    const attempts = [];
    const client = connect(async ({ id }) => {
      attempts.push(`${id} after ${acknowledgements.length}`);
      if (attempts.length === 2) throw new Error("the disk is full");
    });
    const acknowledgements = acknowledgementsOf(client);
    await until(() => acknowledgements.length === 3);
    assert.deepEqual(attempts, ["0 after 0", "1 after 1", "1 after 1", "2 after 2"]);
    assert.match(warnings.join(), /the disk is full/);
  },

  async reconnect() {
    await queue(ids(2).map(text));
    const steps = [];
    const client = connect(async ({ id }) => {
      steps.push(`begin ${id}`);
      if (steps.length === 1) {
        client.stream.destroy();
        await once(client, "reconnect");
        await once(client, "message");
        await sleep(0);
      }
      steps.push(`end ${id}`);
    });
    client.on("packetsend", ({ cmd }) => cmd === "puback" && steps.push(cmd));
    await until(() => steps.includes("end 1"));
    assert.deepEqual(steps, ["begin 0", "end 0", "begin 0", "end 0", "puback", "begin 1", "end 1", "puback"]);
  },
};

/** The list grows with each PUBACK that has no failure code. */
function acknowledgementsOf(client) {
  const packets = [];
  client.on("packetsend", (packet) => packet.cmd === "puback" && !packet.reasonCode && packets.push(packet));
  return packets;
}

async function main(story) {
  if (story === "app") return runApp(String(KILLED_AFTER));
  await STORIES[story]();
  console.log("passed");
  process.exit(0);
}

main(process.argv[2]);
