// Checks the page of examples/chat with one device, on plain HTTP. tests/e2e/backends/chat/example.rs sets the
// environment, and has copied the example into the working directory.
// Usage: node chat_page.js STORY

const assert = require("node:assert/strict");
const { once } = require("node:events");
const path = require("node:path");
const mqtt = require("mqtt");
const { chromium } = require("playwright-core");
const { Forwarder } = require("../forwarder.js");

const { startBackend } = require(path.resolve("examples/chat/backend.js"));
const { call } = require(path.resolve("examples/chat/broker.js"));
const { startSite } = require(path.resolve("examples/chat/site.js"));

const BACKLOG = 150;
const STALLED_AFTER = 30;
const WAIT_MS = 90000;
/** A browser takes 127.0.0.1 for a secure origin, but not this name. */
const HOST = "chat.test";
const { login, ...broker } = JSON.parse(process.env.SETUP);
const brokerAddress = new URL(broker.mqttUrl).host;

/** @type {import("playwright-core").Page} */
let page;
/** @type {import("mqtt").MqttClient} */
let publisher;
/** @type {Forwarder} The page's way to the broker. */
let network;
/** @type {string} */
let siteUrl;

const see = (text) => page.getByText(text, { exact: true }).waitFor();
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const shown = () => page.locator("li p").allTextContents();
const marks = () => page.locator("li small").allTextContents();
const seeMark = (text, mark) => page.getByRole("listitem").filter({ hasText: text }).getByText(mark).waitFor();
const publish = (topic, payload) => publisher.publishAsync(topic, payload, { qos: 2 });
const numbered = (count) => Array.from({ length: count }, (_, number) => `Number ${number + 1}`);
/** It bypasses the backend, so that the history cannot hide a loss. All such texts have the same time. */
const say = (text) => publish("chat/u1/inbox", JSON.stringify({ id: text, from: "u2", at: 1, text }));

/** @param {string} text */
async function type(text) {
  await page.getByRole("textbox").fill(text);
  await press("Send");
  await see(text);
}

/**
 * Returns a function that waits for a text, and then gives all texts that have reached this topic.
 * @param {string} topic
 */
async function watch(topic) {
  const texts = [];
  publisher.on("message", (_topic, payload) => texts.push(JSON.parse(payload).text));
  await publisher.subscribeAsync(topic, { qos: 1 });
  return async (last) => {
    while (!texts.includes(last)) await once(publisher, "message", { signal: AbortSignal.timeout(WAIT_MS) });
    return texts;
  };
}

/** @param {import("playwright-core").Page} tab */
async function open(tab) {
  page = tab;
  page.setDefaultTimeout(WAIT_MS);
  page.on("pageerror", (error) => assert.fail(error));
  page.on("console", (message) => assert.doesNotMatch(message.text(), /Content Security Policy/));
  const response = await page.goto(siteUrl);
  assert.match(response.headers()["content-security-policy"], /^default-src 'self';/);
  assert.equal(await page.evaluate(() => globalThis.isSecureContext), false);
  await see("u2 is offline");
}

async function startBrowser() {
  const args = [`--host-resolver-rules=MAP ${HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.*`, "--no-proxy-server"];
  const context = await chromium.launchPersistentContext("profile", { executablePath: process.env.CHROMIUM, args });
  await open(context.pages()[0]);
}

async function killBrowser() {
  const session = await page.context().browser().newBrowserCDPSession();
  const { processInfo } = await session.send("SystemInfo.getProcessInfo");
  const closed = once(page.context(), "close");
  // Playwright gives the browser a process group of its own.
  process.kill(-processInfo.find(({ type }) => type === "browser").id, "SIGKILL");
  await closed;
}

/** Runs in the page. The write after the next `count` never ends, so that the page ends in the middle of the backlog. */
function stallStorageAfter(count) {
  const { put } = IDBObjectStore.prototype;
  let remaining = count;
  IDBObjectStore.prototype.put = function (...values) {
    const keepBusy = () => this.count().addEventListener("success", keepBusy);
    if (this.name === "texts" && remaining-- === 0) keepBusy();
    return put.apply(this, values);
  };
}

/** Runs in the page. Writes fail until it calls `repairStorage`. */
function breakStorage() {
  const { put } = IDBObjectStore.prototype;
  IDBObjectStore.prototype.put = () => {
    throw new Error("the disk is full");
  };
  globalThis.repairStorage = () => Object.assign(IDBObjectStore.prototype, { put });
}

/** @param {string[]} texts */
async function stallInBacklog(texts) {
  await press("Disconnect");
  await Promise.all(texts.map(say));
  await page.evaluate(stallStorageAfter, STALLED_AFTER);
  await press("Connect");
  await see(texts[STALLED_AFTER - 1]);
}

const STORIES = {
  async backlog() {
    const texts = numbered(2 * BACKLOG);
    await stallInBacklog(texts.slice(0, BACKLOG));
    await page.reload();
    await see(texts[BACKLOG - 1]);

    await stallInBacklog(texts.slice(BACKLOG));
    await killBrowser();
    // A kill between the write and the acknowledgement causes such a repeat.
    await say(texts[0]);
    await say("last");
    await startBrowser();
    await see("last");
    assert.deepEqual(await shown(), [...texts, "last"]);
  },

  async unreadable() {
    const payloads = ["hello", "null", "{}", '{"id": {}, "from": "u2", "text": "x", "online": true, "at": "now"}'];
    const topics = ["chat/u1/inbox", "chat/u1/delivered", "chat/u1/refused", "presence/u1/u2"];
    await Promise.all(topics.flatMap((topic) => payloads.map((payload) => publish(topic, payload))));
    await see("skipped a message on presence/u1/u2");
    await say("first");
    await see("first");

    // A message that only the storage refuses is not skipped.
    await page.evaluate(breakStorage);
    await say("second");
    await say("third");
    await see("the disk is full");
    await page.evaluate(() => void globalThis.repairStorage());
    await see("third");
    await see("u2 is offline");

    await page.reload();
    await say("last");
    await see("last");
    assert.deepEqual(await shown(), ["first", "second", "third", "last"]);
  },

  async outage() {
    const inbox = await watch("chat/u2/inbox");
    const texts = numbered(6);
    network.switchTo(undefined);
    await see("connecting…");
    for (const text of texts.slice(0, 3)) await type(text);
    await page.reload();
    for (const text of texts.slice(3)) await type(text);
    assert.deepEqual(await shown(), texts);
    assert.deepEqual(await marks(), Array(texts.length).fill("pending"));

    network.switchTo(brokerAddress);
    await type("last");
    assert.deepEqual(await inbox("last"), [...texts, "last"]);
    for (const text of [...texts, "last"]) await seeMark(text, "sent");
    // This text follows the sender's copies, so the page has them all.
    await publish("chatsync/u2", JSON.stringify({ id: "reply", to: "u1", text: "reply" }));
    await see("reply");
    assert.deepEqual(await shown(), [...texts, "last", "reply"]);
  },

  async refusals() {
    const long = "x".repeat(5000);
    const reasons = [/^refused: the message has \d+ bytes, and the broker takes 4096$/, /^refused: .* \(0x87\)$/];
    await type(long);
    await type("forbidden");
    await seeMark("forbidden", "refused");
    await page.reload();
    await seeMark(long, reasons[0]);
    await seeMark("forbidden", reasons[1]);
    assert.deepEqual(await shown(), [long, "forbidden"]);
  },

  async purge() {
    const inbox = await watch("chat/u1/inbox");
    const write = async (text) => {
      await publish("chatsync/u2", JSON.stringify({ id: text, to: "u1", text }));
      await inbox(text);
    };
    await write("before");
    await see("before");
    await press("Disconnect");
    await write("lost-1");
    await write("lost-2");
    await call(broker, "DELETE", "sessions/u1-phone/messages");
    await write("after");

    // The history comes only after the newer text, and after a failure.
    await page.route("**/history", (route) => route.fulfill({ status: 503 }));
    const failed = page.waitForResponse("**/history");
    await press("Connect");
    await Promise.all([failed, see("after")]);
    assert.deepEqual(await shown(), ["before", "after"]);
    await page.unroute("**/history");
    await see("lost-1");
    assert.deepEqual(await shown(), ["before", "lost-1", "lost-2", "after"]);
    await page.reload();
    await see("after");
    assert.deepEqual(await shown(), ["before", "lost-1", "lost-2", "after"]);
  },

  async takeover() {
    const first = page;
    await open(await first.context().newPage());
    // A client that has just started connects once more before it gives way.
    await first.getByText("connected in another tab").waitFor();
    await say("meanwhile");
    await see("meanwhile");
    const second = page;
    page = first;
    await press("Connect");
    await see("meanwhile");
    await second.getByText("connected in another tab").waitFor();
  },
};

async function main() {
  const historyFile = "history.jsonl";
  const backend = await startBackend({ ...broker, secret: "secret", historyFile });
  const devices = backend.devices.filter(({ username }) => username === "u1-phone");
  network = await Forwarder.start();
  network.switchTo(brokerAddress);
  siteUrl = await startSite(0, `ws://${network.address}`, { ...backend, devices }, historyFile);
  assert.equal((await fetch(`${siteUrl}history`)).status, 401);
  siteUrl = siteUrl.replace("127.0.0.1", HOST);
  publisher = await mqtt.connectAsync(broker.mqttUrl, { ...login, protocolVersion: 5 });
  await startBrowser();
  await STORIES[process.argv[2]]();
  await page.context().close();
  console.log("passed");
  process.exit(0);
}

main();
