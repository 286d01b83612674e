// Checks how the page of examples/chat receives messages. tests/e2e/backends/chat/example.rs sets the environment.
// Usage: node chat_page.js STORY

const assert = require("node:assert/strict");
const { once } = require("node:events");
const mqtt = require("mqtt");
const { chromium } = require("playwright-core");
const { startSite } = require("../../../examples/chat/site.js");

const BACKLOG = 150;
const KILLED_AFTER = 30;
const WAIT_MS = 90000;
const SKIPPED = "An unreadable message was skipped.";
const { url, phone, backend, profile } = JSON.parse(process.env.SETUP);

/** @type {import("playwright-core").Page} */
let page;
/** @type {import("mqtt").MqttClient} */
let publisher;
let siteUrl;

const see = (text) => page.getByText(text, { exact: true }).waitFor();
const press = (name) => page.getByRole("button", { name, exact: true }).click();
const shown = () => page.locator("li").allTextContents();
const publish = (topic, payload) => publisher.publishAsync(topic, payload, { qos: 2 });
const say = (text) => publish("chat/u1/inbox", JSON.stringify({ id: text, from: "u2", text }));

async function startBrowser() {
  const args = ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*", "--no-proxy-server"];
  const context = await chromium.launchPersistentContext(profile, { executablePath: process.env.CHROMIUM, args });
  [page] = context.pages();
  page.setDefaultTimeout(WAIT_MS);
  page.on("pageerror", (error) => assert.fail(error));
  await page.goto(siteUrl);
  await see("u2 is offline");
}

async function killBrowser() {
  const session = await page.context().browser().newBrowserCDPSession();
  const { processInfo } = await session.send("SystemInfo.getProcessInfo");
  const closed = once(page.context(), "close");
  // Playwright gives the browser a process group of its own.
  process.kill(-processInfo.find(({ type }) => type === "browser").id, "SIGKILL");
  await closed;
}

/** Runs in the page. The write after the next `count` never ends, so that the kill comes in the middle of the backlog. */
function stallStorageAfter(count) {
  const { add } = IDBObjectStore.prototype;
  let remaining = count;
  IDBObjectStore.prototype.add = function (entry) {
    const keepBusy = () => this.count().addEventListener("success", keepBusy);
    if (entry.kind === "text" && remaining-- === 0) keepBusy();
    return add.call(this, entry);
  };
}

/** Runs in the page. Writes fail until it calls `repairStorage`. */
function breakStorage() {
  const { add } = IDBObjectStore.prototype;
  IDBObjectStore.prototype.add = () => {
    throw new Error("the disk is full");
  };
  globalThis.repairStorage = () => Object.assign(IDBObjectStore.prototype, { add });
}

const STORIES = {
  async kill() {
    const texts = Array.from({ length: BACKLOG }, (_, number) => `Number ${number + 1}`);
    await press("Disconnect");
    await Promise.all(texts.map(say));
    await page.evaluate(stallStorageAfter, KILLED_AFTER);
    await press("Connect");
    await see(`Number ${KILLED_AFTER}`);
    await killBrowser();

    // A kill between the write and the acknowledgement causes such a repeat.
    await say(texts[0]);
    await say("last");
    await startBrowser();
    await see("last");
    const stored = (await shown()).slice(0, -1);
    assert.equal(stored.length, BACKLOG);
    assert.deepEqual(stored, texts);
  },

  async unreadable() {
    const payloads = ["hello", "null", "{}", '{"id": {}, "from": "u2", "text": "x", "online": true, "at": "now"}'];
    const topics = ["chat/u1/inbox", "chat/u1/delivered", "presence/u1/u2"];
    await Promise.all(topics.flatMap((topic) => payloads.map((payload) => publish(topic, payload))));
    await say("first");
    await see("first");
    assert.deepEqual(await shown(), [...Array(topics.length * payloads.length).fill(SKIPPED), "first"]);

    // A message that only the storage refuses is not skipped.
    await page.evaluate(breakStorage);
    await say("second");
    await say("third");
    await see("not stored: Error: the disk is full");
    await page.evaluate(() => void globalThis.repairStorage());
    await see("third");
    await see("u2 is offline");

    await page.reload();
    await say("last");
    await see("last");
    assert.deepEqual(await shown(), ["first", "second", "third", "last"]);
  },
};

async function main() {
  const presence = async () => ({ presence: { u2: { online: false } } });
  siteUrl = await startSite(0, url, { devices: [{ ...phone, contacts: ["u2"] }], presence });
  publisher = await mqtt.connectAsync(url, { ...backend, protocolVersion: 5 });
  await startBrowser();
  await STORIES[process.argv[2]]();
  await page.context().close();
  console.log("passed");
  process.exit(0);
}

main();
