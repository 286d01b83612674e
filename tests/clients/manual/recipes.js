// Runs the code of docs/chat-backend.md, clients.md and recipes.md.
// Usage: node recipes.js FIRST_CHAT JAVASCRIPT PYTHON_CODE PYTHON
// The environment has the variables of a site's backend.env. The broker's offline queues hold fewer than UPDATES messages.
// The backend creates its database in the working directory.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { createHmac } = require("node:crypto");
const { EventEmitter, once } = require("node:events");
const { renameSync } = require("node:fs");
const { dirname } = require("node:path");
const { createInterface } = require("node:readline");
const { compileFunction } = require("node:vm");
const { connect, memoryStorage } = require("ciqadamq-client");
const mqtt = require("mqtt");

/** @typedef {Record<string, any>} Json */
/**
 * @typedef {object} Device
 * @property {Json} login
 * @property {import("ciqadamq-client").Client} client
 * @property {Json[]} messages
 * @property {Map<string, string>} texts
 * @property {Set<string>} sent The ids that the broker has confirmed.
 * @property {number} gaps
 */

const UPDATES = 12;
const WAIT_MS = 30000;
const room = "lobby";
const [firstChat, javascript, pythonCode, python] = process.argv.slice(2);
const backendUrl = new URL(process.env.CIQADAMQ_BACKEND_URL);
const guide = compileFunction(`${javascript}\nreturn { sendTyping, applyMessage }`)();

// Stands in for the application's own routes, which would call these functions.
const SERVER = `
from werkzeug.serving import make_server

@app.post("/call/<name>")
def call(name):
    functions = {"register_device": register_device, "history": history, "join": ROOMS["${room}"].add}
    functions["use_token"] = lambda token: api.headers.update({"Authorization": "Bearer " + token})
    return {"result": functions[name](*request.json)}

server = make_server("127.0.0.1", ${backendUrl.port}, app, threaded=True)
print("listening", flush=True)
server.serve_forever()
`;

const changes = new EventEmitter();
/** @type {string[]} The output of the current backend. */
let printed = [];
/** @type {import('node:child_process').ChildProcess} */
let backend;
process.on("exit", () => backend.kill());

/** @param {() => unknown} condition */
async function until(condition) {
  const signal = AbortSignal.timeout(WAIT_MS);
  while (!condition()) {
    await once(changes, "change", { signal }).catch(() => assert.fail(`timed out: ${condition}`));
  }
}

async function startBackend() {
  printed = [];
  backend = spawn(python, ["-c", pythonCode + SERVER], { stdio: ["ignore", "pipe", "inherit"] });
  createInterface(backend.stdout).on("line", (line) => {
    printed.push(line);
    changes.emit("change");
  });
  await until(() => printed.includes("listening"));
}

/** @type {(method: string, url: string, body?: unknown) => Promise<Response>} */
function request(method, url, body) {
  const headers = { Authorization: `Bearer ${process.env.CIQADAMQ_API_TOKEN}`, "Content-Type": "application/json" };
  return fetch(url, { method, headers, body: JSON.stringify(body), signal: AbortSignal.timeout(WAIT_MS) });
}

/** @type {(method: string, path: string, body?: Json) => Promise<Response>} */
const api = (method, path, body) => request(method, `${process.env.CIQADAMQ_API_URLS}/api/v1/${path}`, body);

/** @type {(name: string, ...values: unknown[]) => Promise<Json>} */
async function call(name, ...values) {
  const response = await request("POST", `${backendUrl.origin}/call/${name}`, values);
  assert.equal(response.status, 200);
  return (await response.json()).result;
}

/** @type {(body: Json) => Promise<Response>} Signs a request as the broker does. */
function post(body) {
  const text = JSON.stringify(body);
  const timestamp = String(Math.floor(Date.now() / 1000));
  const key = Buffer.from(process.env.CIQADAMQ_WEBHOOK_SECRET.slice("whsec_".length), "base64");
  const signature = createHmac("sha256", key).update(`test.${timestamp}.${text}`).digest("base64");
  const headers = { "webhook-id": "test", "webhook-timestamp": timestamp, "webhook-signature": `v1,${signature}` };
  return fetch(backendUrl, { method: "POST", headers, body: text, signal: AbortSignal.timeout(WAIT_MS) });
}

/** @type {(...items: Json[]) => Promise<string[]>} Returns the ids that are done. */
const postList = async (...items) => (await (await post({ type: "batch", items })).json()).done;

/** @type {(id: string) => Json} A text of u1, as the broker posts it. */
function textItem(id) {
  return { type: "message", id, sender: "u1", payload: JSON.stringify({ kind: "text", room, id, text: id }) };
}

/** @type {(login: Json, options?: Json) => Promise<Device>} */
async function open(login, options = { clientId: login.username }) {
  const device = { login, messages: [], texts: new Map(), sent: new Set(), gaps: 0 };
  device.client = connect({
    urls: [process.env.CIQADAMQ_WS_URLS],
    userid: login.userid,
    filters: [`chat/${login.userid}/#`],
    storage: memoryStorage(),
    credentials: () => login,
    onMessage(message) {
      device.messages.push(message);
      guide.applyMessage(device.texts, message);
      changes.emit("change");
    },
    onGap() {
      device.gaps += 1;
      changes.emit("change");
    },
    onStatus({ id, status }) {
      if (status === "sent") device.sent.add(id);
      changes.emit("change");
    },
    ...options,
  });
  await until(() => device.gaps === 1);
  return device;
}

/** @type {(device: Device, body: Json) => Promise<string>} Resolves when the broker has the message. */
async function send(device, body) {
  const id = await device.client.send(`chatsync/${device.login.userid}`, { room, ...body });
  await until(() => device.sent.has(id));
  return id;
}

/** @type {(device: Device, payload: string, properties?: Json) => Promise<void>} Sends what the package cannot. */
async function sendRaw({ login: { userid, username, password } }, payload, properties) {
  const client = await mqtt.connectAsync(process.env.CIQADAMQ_WS_URLS, { username, password, protocolVersion: 5 });
  await client.publishAsync(`chatsync/${userid}`, payload, { qos: 1, properties }).finally(() => client.endAsync());
}

/** @type {(userid: string, previous?: string) => Promise<Device>} */
const install = async (userid, previous) => open(await call("register_device", userid, previous));
/** @type {(device: Device, text: string) => Promise<string>} */
const say = (device, text) => send(device, { kind: "text", text });
/** @type {(device: Device, text: string) => Promise<void>} */
const see = (device, text) => until(() => device.messages.some((message) => message.text === text));
/** @type {(device: Device, kind: string) => Json[]} */
const received = (device, kind) => device.messages.filter((message) => message.kind === kind);

/** @type {Record<string, (first: Device, second: Device) => Promise<void>>} Each gets new devices of u1 and u2. */
const STORIES = {
  async "the first chat reaches the room"(_first, second) {
    const login = { username: "u1-tablet", userid: "u1", password: "trial-password" };
    assert.ok((await api("POST", "users", login)).ok);
    const options = { cwd: dirname(process.env.NODE_PATH), stdio: ["ignore", "pipe", "inherit"] };
    const chat = spawn(process.execPath, ["--input-type=module", "--eval", firstChat], options);
    createInterface(chat.stdout).on("line", (line) => {
      printed.push(line);
      changes.emit("change");
    });
    await Promise.all([until(() => printed.includes("u1: hello")), see(second, "hello")]).finally(() => chat.kill());
  },

  async "an outage, invalid messages and a repeat change nothing"(first, second) {
    backend.kill();
    await once(backend, "exit");
    const id = await say(first, "one");
    for (const payload of ["{", "[]", '{"kind": []}', JSON.stringify({ kind: "text", room, id, text: "one" })]) {
      await sendRaw(first, payload);
    }
    await say(first, "two");
    await startBackend();
    await see(second, "two");
    const texts = second.messages.map((message) => message.text);
    assert.deepEqual(texts, ["one", "two"]);
  },

  async "typing displaces no text, and does not wait for an offline phone"(first, second) {
    await second.client.pause();
    await say(first, "kept");
    await see(first, "kept");
    const typing = setInterval(guide.sendTyping, 50, first.client, "u1", room);
    await until(() => received(first, "typing").length >= UPDATES);
    clearInterval(typing);
    // The backend handles one sender's messages in order, so no update is still on its way after this edit.
    await send(first, { kind: "edit", target: "none", text: "flush" });
    await see(first, "flush");
    second.client.resume();
    await say(first, "later");
    await see(second, "later");
    const texts = second.messages.map((message) => message.text ?? message.kind);
    assert.deepEqual(texts, ["kept", "flush", "later"]);
    assert.equal(second.gaps, 1);
  },

  async "only the author edits and unsends"(first, second) {
    const target = await say(first, "helo");
    const shown = () => second.texts.get(`${room}/u1/${target}`);
    await send(first, { kind: "edit", target, text: "hello" });
    await see(second, "hello");
    await send(second, { kind: "edit", target, from: "u1", text: "changed" });
    await see(second, "changed");
    assert.equal(shown(), "hello");
    await send(first, { kind: "edit", target, text: "" });
    await until(() => shown() === "");
  },

  async "each tab gets a question and then its reply"(first, second) {
    const tabs = [await open(first.login, {}), await open(first.login, {})];
    await Promise.all([say(first, "question"), see(second, "question").then(() => say(second, "reply"))]);
    for (const tab of tabs) {
      await see(tab, "reply");
      assert.deepEqual([...tab.texts.values()], ["question", "reply"]);
    }
  },

  async "a reinstall ends the old session"(first, second) {
    const session = `sessions/${second.login.username}/messages`;
    await second.client.pause();
    assert.equal((await api("GET", session)).status, 200);
    const reinstalled = await install("u2", second.login.username);
    assert.equal((await api("GET", session)).status, 404);
    await say(first, "welcome");
    await see(reinstalled, "welcome");
  },

  async "a response goes only to the sender"(first, second) {
    const ask = (responseTopic) => sendRaw(first, '{"kind": "list-rooms"}', { responseTopic });
    await assert.rejects(ask("chat/u2/response/r1"), /Not authorized/);
    await ask("chat/u1/response/r2");
    await until(() => first.messages.length > 0);
    assert.deepEqual(first.messages, [{ kind: "rooms", rooms: [room] }]);
    await say(first, "last");
    await see(second, "last");
    assert.deepEqual(received(second, "rooms"), []);
  },

  async "only the sender learns of a refused text"(first, second) {
    const id = await send(first, { kind: "text", room: "another", text: "refused" });
    await say(first, "accepted");
    await Promise.all([see(first, "accepted"), see(second, "accepted")]);
    assert.deepEqual(received(first, "refused"), [{ kind: "refused", id, reason: "the sender is not in the room" }]);
    assert.equal(second.messages.length, 1);
  },

  async "a retry keeps its recipients, and the history has only a member's texts"(_, second) {
    const ids = Array.from({ length: 51 }, (_, number) => `paged-${number}`);
    for (const id of ids) assert.equal((await post(textItem(id))).status, 200);
    await call("join", "u4");
    assert.deepEqual(await postList(textItem("paged-0"), textItem("joined")), ["paged-0", "joined"]);
    await see(second, "joined");
    const textsOf = (messages) => messages.map((message) => message.text);
    assert.deepEqual(textsOf(second.messages), [...ids, "joined"]);

    const newest = await call("history", "u2");
    const older = await call("history", "u2", newest.at(-1).position);
    assert.equal(newest.length, 50);
    assert.deepEqual(textsOf([...newest, ...older.slice(0, 2)]).reverse(), [...ids, "joined"]);
    assert.deepEqual(textsOf(await call("history", "u4")), ["joined"]);
  },

  async "an item that fails leaves the others done"() {
    const broken = { type: "offline", id: "broken", event: {} };
    assert.deepEqual(await postList(broken, textItem("beside")), ["beside"]);
    assert.equal((await post(broken)).status, 500);
  },

  async "an old event and the sender's own text cause no push"() {
    const offline = (userid, at) => {
      const event = { userid, at, topic: `chat/${userid}/text`, reason: "offline" };
      return { type: "offline", id: userid, event };
    };
    assert.deepEqual(await postList(offline("old", Date.now() - 3600_000), offline("new", Date.now())), ["old", "new"]);
    await until(() => printed.includes("push to new (offline)"));
    assert.ok(!printed.includes("push to old (offline)"));

    await call("join", "u5");
    assert.deepEqual(await postList({ ...textItem("own"), sender: "u5" }), ["own"]);
    // One user's events are in order, so this event with another reason follows that for the text.
    await (await install("u5")).client.pause();
    assert.deepEqual(await postList(textItem("foreign")), ["foreign"]);
    await until(() => printed.some((line) => /u5 \((offline|disconnected)/.test(line)));
    assert.ok(!printed.includes("push to u5 (no_session)"));
  },

  async "a probe fails while the database is down"(first, second) {
    renameSync("chat.db", "away.db");
    await say(first, "waiting");
    assert.equal((await post({ type: "batch", items: [] })).status, 503);
    renameSync("away.db", "chat.db");
    assert.deepEqual(await postList(), []);
    await see(second, "waiting");
  },

  async "a list and a probe fail as a whole while the API refuses the backend"(_first, second) {
    await call("use_token", "outdated");
    for (const items of [[textItem("refused")], []]) {
      assert.equal((await post({ type: "batch", items })).status, 500);
    }
    await call("use_token", process.env.CIQADAMQ_API_TOKEN);
    assert.deepEqual(await postList(textItem("refused")), ["refused"]);
    await see(second, "refused");
  },
};

async function main() {
  await startBackend();
  for (const [name, story] of Object.entries(STORIES)) {
    console.error(name);
    await story(await install("u1"), await install("u2"));
  }
  console.log("passed");
  process.exit(0);
}

main();
