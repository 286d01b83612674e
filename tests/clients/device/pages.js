// Checks the client's bundle in Chromium. Every page has `default-src 'self'` and no TLS. Usage: node pages.js STORY

const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { killBrowser, startBrowser, startSite } = require("./browser.js");
const { dumpDatabase, loadDatabase } = require("./database.js");
const support = require("./support.js");

const {
  INBOX,
  LONG_KEEP_ALIVE_SECS,
  OUTBOX,
  SHORT_KEEP_ALIVE_SECS,
  api,
  distinct,
  ids,
  setup,
  startBackend,
  tell,
  until,
} = support;
const BACKLOG = 300;
/** The texts in the outbox of a release's recorded database. */
const RECORDED_TEXTS = ["first", "grüße 👋"];
const FILES = {
  "/": path.join(__dirname, "page.html"),
  "/page.js": path.join(__dirname, "page.js"),
  "/client.js": path.join(path.dirname(require.resolve("ciqadamq-client")), "ciqadamq-client.min.js"),
};

/** A tab with the app of page.js. */
class Tab {
  static async open(browser, site, options) {
    const tab = new Tab();
    tab.page = await browser.newPage();
    await tab.page.goto(`http://${site.host}/`);
    await tab.#start(options);
    return tab;
  }

  async reload(options) {
    await this.page.reload();
    await this.#start(options);
  }

  seen() {
    return this.page.evaluate(() => app.seen);
  }

  /** Waits until one of the app's lists has this entry. */
  sees(list, entry) {
    return until(async () => (await this.seen())[list].includes(entry));
  }

  /** Does not await one text before the next, as a fast typist would not. */
  send(...texts) {
    const send = ({ topic, texts }) => Promise.all(texts.map((text) => app.client.send(topic, { text })));
    return this.page.evaluate(send, { topic: OUTBOX, texts });
  }

  /** The positions of the records in the stored outbox. */
  async positions(userid = "u1") {
    const records = await this.page.evaluate((userid) => ciqadamq.indexedDbStorage().read(userid, 0), userid);
    return records.map(({ position }) => position);
  }

  #start(options) {
    return this.page.evaluate((options) => app.start(options), { logins: setup.phone, ...options });
  }
}

async function begin(options) {
  const backend = await startBackend();
  const site = await startSite((url) => FILES[url]);
  const browser = await startBrowser();
  return { backend, site, browser, tab: await Tab.open(browser, site, options) };
}

const sessions = async () => (await api("GET", "/sessions?userid=u1")).sessions;

tell({
  async outbox() {
    const { backend, site, browser, tab } = await begin();
    site.network.isDown = true;
    site.network.cut();
    const sent = await tab.send("0", "1");
    await tab.reload();
    await tab.sees("statuses", "pending 1");
    sent.push(...(await tab.send("2")));
    await killBrowser(browser);

    site.network.isDown = false;
    const restarted = await startBrowser();
    const stranger = await Tab.open(restarted, site, { userid: "u2" });
    await stranger.send("of another userid");
    await stranger.sees("statuses", "sent of another userid");
    const owner = await Tab.open(restarted, site);
    await owner.sees("statuses", "sent 2");
    await until(() => backend.texts().includes("2"));
    assert.deepEqual(backend.texts(), ["of another userid", ...ids(3)]);
    assert.deepEqual(backend.received.map(({ id }) => id).slice(1), sent);
    await until(() => owner.page.evaluate(async () => (await ciqadamq.indexedDbStorage().read("u1", 0)).length === 0));
  },

  /** The fixture generator runs this story with a released package. */
  async record() {
    await startBackend();
    const site = await startSite((url) => FILES[url]);
    const tab = await Tab.open(await startBrowser(), site, { clientId: "phone" });
    await until(() => tab.page.evaluate(() => ciqadamq.indexedDbStorage().getEpoch("u1")));
    await tab.send("confirmed");
    await until(() => tab.page.evaluate(async () => (await ciqadamq.indexedDbStorage().read("u1", 0)).length === 0));
    await tab.page.evaluate(() => app.client.pause());
    await tab.send(...RECORDED_TEXTS);
    const dump = await tab.page.evaluate(dumpDatabase, "ciqadamq");
    fs.writeFileSync(setup.details.database, `${JSON.stringify(dump, null, 2)}\n`);
  },

  async released() {
    const dump = JSON.parse(fs.readFileSync(setup.details.database));
    const recorded = (store) => dump.stores.find(({ name }) => name === store).records.map(({ value }) => value);
    const backend = await startBackend();
    const site = await startSite((url) => FILES[url]);
    const browser = await startBrowser();
    const page = await browser.newPage();
    await page.goto(`http://${site.host}/`);
    await page.evaluate(loadDatabase, dump);
    assert.deepEqual([await page.evaluate(() => ciqadamq.indexedDbStorage().getEpoch("u1"))], recorded("epochs"));

    const tab = await Tab.open(browser, site, { clientId: "phone" });
    await tab.send("new");
    await until(() => backend.texts().includes("new"));
    assert.deepEqual(backend.texts(), [...RECORDED_TEXTS, "new"]);
    const storedIds = recorded("outbox").map(({ data }) => JSON.parse(data).id);
    assert.deepEqual(backend.received.map(({ id }) => id).slice(0, -1), storedIds);
  },

  async backlog() {
    const device = { clientId: "phone" };
    const { backend, site, browser, tab } = await begin(device);
    await until(() => tab.page.evaluate(() => ciqadamq.indexedDbStorage().getEpoch("u1")));
    await tab.page.evaluate(() => app.client.pause());
    await backend.say(ids(BACKLOG));

    await tab.reload({ ...device, stuckId: "50" });
    await tab.sees("received", "50");
    await tab.reload({ ...device, stuckId: "170" });
    await tab.sees("received", "170");
    await killBrowser(browser);
    const last = await Tab.open(await startBrowser(), site, device);
    const stored = () => last.page.evaluate(() => app.stored());
    await until(async () => (await stored()).includes(String(BACKLOG - 1)));
    assert.deepEqual(distinct(await stored()), ids(BACKLOG));
    assert.equal((await last.seen()).gaps, 0);
  },

  async quorum() {
    const { backend, tab } = await begin();
    const signalPeers = (signal) => setup.details.peerPids.map((pid) => process.kill(pid, signal));
    await tab.sees("states", "connected");
    await tab.send("0");
    await tab.sees("statuses", "sent 0");
    signalPeers("SIGSTOP");
    // Until the node has noticed its loss, it keeps a message waiting instead of refusing it.
    await until(async () => !(await fetch(`http://${setup.api.addr}/ready`)).ok);
    await tab.send("1", "2", "3", "4");
    await until(async () => (await tab.seen()).errors.length > 0);
    await tab.send("5", "6");
    signalPeers("SIGCONT");
    await tab.send("7");

    await tab.sees("statuses", "sent 7");
    await until(() => backend.texts().includes("7"));
    assert.deepEqual(distinct(backend.texts()), ids(8));
  },

  async token() {
    const { backend, tab } = await begin({ logins: [{ ...setup.phone, password: "expired" }] });
    await tab.sees("logins", "after a refusal");
    await tab.send("early");
    await tab.page.evaluate((login) => app.giveLogin(login), setup.phone);
    await until(() => backend.texts().includes("early"));
    const { logins, errors } = await tab.seen();
    assert.deepEqual(logins, ["plain", "after a refusal"]);
    assert.deepEqual(errors, [{ code: "credentials", reasonCode: 0x86 }]);
  },

  async quiet() {
    const { backend, site, tab } = await begin({ mqtt: { keepalive: SHORT_KEEP_ALIVE_SECS } });
    await until(() => site.network.pingResponses >= 2);
    await backend.say(["still there"]);
    await tab.sees("received", "still there");
    const { states, violations } = await tab.seen();
    assert.deepEqual(states, ["connecting", "connected"]);
    assert.deepEqual(violations, []);
  },

  async plain() {
    const { backend, tab } = await begin();
    assert.equal(await tab.page.evaluate(() => isSecureContext), false);
    await tab.sees("states", "connected");
    const [id] = await tab.send("grüße 👋");
    await until(() => backend.received.length === 1);
    assert.deepEqual(backend.received, [{ id, text: "grüße 👋" }]);
    await backend.say(["grüße zurück"]);
    await tab.sees("received", "grüße zurück");
  },

  async tabs() {
    const { backend, site, browser, tab: first } = await begin();
    const second = await Tab.open(browser, site);
    for (const tab of [first, second]) await tab.sees("states", "connected");
    await backend.say(ids(3));
    for (const tab of [first, second]) {
      await tab.sees("received", "2");
      assert.deepEqual((await tab.seen()).received, ids(3));
    }

    await first.page.evaluate(() => app.client.pause());
    await first.send("from the paused tab");
    await second.sees("statuses", "sent from the paused tab");
    await first.sees("statuses", "sent from the paused tab");
    await first.page.evaluate(() => app.client.resume());
    await first.send("after the pause");
    await until(() => backend.texts().includes("after the pause"));
    assert.deepEqual(backend.texts().slice(0, 2), ["from the paused tab", "after the pause"]);

    // The deadline is shorter than a tab's session, so only the tab itself can have ended it.
    await first.page.goto("about:blank");
    await until(async () => (await sessions()).length === 1);
    await killBrowser(browser);
    await until(async () => !(await sessions())[0].online);
    assert.equal((await sessions())[0].session_expiry_secs, 120);
  },

  async cleared() {
    const { site, browser, tab } = await begin();
    await tab.page.evaluate(() => app.client.pause());
    await tab.send("before");
    const devtools = await browser.newCDPSession(tab.page);
    await devtools.send("Storage.clearDataForOrigin", { origin: `http://${site.host}`, storageTypes: "all" });
    // Nobody subscribes to this topic, so the text is still pending when the first one is confirmed.
    await tab.page.evaluate(() => app.client.send("updates", { text: "after" }));
    assert.deepEqual(await tab.positions(), [1]);
    await tab.page.evaluate(() => app.client.resume());
    await tab.sees("statuses", "sent before");
    await until(async () => (await tab.seen()).errors.some(({ reasonCode }) => reasonCode === 0x10));
    await tab.reload();
    await tab.sees("statuses", "pending after");
  },

  async stranger() {
    const stranger = { username: "next-person", password: "another-password" };
    await api("POST", "/users", { ...stranger, userid: "u2" });
    const { backend, tab } = await begin({ logins: [setup.phone, stranger] });
    await tab.sees("states", "connected");
    // The session ends while the tab sleeps. Before that, the broker would refuse its client id to another userid.
    await tab.page.evaluate(() => app.client.pause());
    await tab.send("unsent");
    await api("DELETE", `/sessions/${(await sessions())[0].clientid}`);
    await tab.page.evaluate(() => app.client.resume());
    await until(async () => (await tab.seen()).logins.length === 3);
    const { states, statuses, errors } = await tab.seen();
    assert.deepEqual(states, ["connecting", "connected", "paused", "connecting"]);
    assert.deepEqual(statuses, ["pending unsent"]);
    assert.deepEqual(
      errors.map(({ code }) => code),
      ["subscription", "credentials"],
    );

    await tab.page.evaluate((login) => app.giveLogin(login), setup.phone);
    await until(() => backend.texts().includes("unsent"));
  },

  async moved() {
    const { backend, site, tab } = await begin({ mqtt: { keepalive: LONG_KEEP_ALIVE_SECS } });
    await tab.sees("states", "connected");
    site.network.change();
    await tab.send("on the old network");
    await tab.sees("statuses", "sent on the old network");

    for (const event of ["online", "offline"]) {
      site.network.change();
      await backend.say([event]);
      await tab.page.evaluate((event) => dispatchEvent(new Event(event)), event);
      await tab.sees("received", event);
    }
  },

  /** The message takes longer than the short deadline, and the page sees it arrive in pieces. */
  async slow() {
    const { backend, site, tab } = await begin();
    await tab.sees("states", "connected");
    site.network.bytesPerSec = 40_000;
    await backend.client.publishAsync(INBOX, JSON.stringify({ id: "large", text: "x".repeat(200_000) }), { qos: 1 });
    await tab.send("meanwhile");
    await tab.sees("received", "large");
    await tab.sees("statuses", "sent meanwhile");
    assert.equal(site.network.connections, 1);
  },

  async shared() {
    const texts = ids(40);
    const { backend, site, browser, tab } = await begin({ logins: [] });
    await tab.send(...texts);
    const tabs = [tab, await Tab.open(browser, site, { logins: [] }), await Tab.open(browser, site, { logins: [] })];
    for (const tab of tabs) await tab.sees("statuses", `pending ${texts.at(-1)}`);
    await Promise.all(tabs.map(({ page }) => page.evaluate((login) => app.giveLogin(login), setup.phone)));
    for (const tab of tabs) await tab.sees("statuses", `sent ${texts.at(-1)}`);
    await until(() => backend.texts().includes(texts.at(-1)));
    assert.deepEqual(distinct(backend.texts()), texts);
    assert.ok(backend.received.length < 2 * texts.length, `${backend.received.length} messages`);
  },

  async cancel() {
    const { backend, site, browser, tab: first } = await begin({ logins: [], clientId: "phone" });
    const [regretted] = await first.send("regretted", "left behind");
    await first.page.evaluate(() => ciqadamq.indexedDbStorage().setEpoch("u1", "an epoch"));
    await first.page.evaluate(() => ciqadamq.indexedDbStorage().append("u2", "of another userid"));
    const second = await Tab.open(browser, site, { logins: [] });
    await second.sees("statuses", "pending left behind");

    assert.equal(await first.page.evaluate((id) => app.client.cancel(id), regretted), true);
    for (const tab of [first, second]) await tab.sees("statuses", "cancelled regretted");
    assert.deepEqual(await first.positions(), [2]);
    await first.page.evaluate(() => app.client.close({ clear: true }));
    await second.sees("statuses", "cancelled left behind");
    assert.deepEqual([await first.positions(), await first.positions("u2")], [[], [3]]);
    assert.equal(await first.page.evaluate(() => ciqadamq.indexedDbStorage().getEpoch("u1")), undefined);

    await second.page.evaluate((login) => app.giveLogin(login), setup.phone);
    await second.send("later");
    await until(() => backend.received.length > 0);
    assert.deepEqual(backend.texts(), ["later"]);
  },

  async takeover() {
    const device = { clientId: "phone" };
    const { backend, site, browser, tab: first } = await begin(device);
    await first.sees("states", "connected");
    const second = await Tab.open(browser, site, device);
    await first.sees("states", "taken-over");
    await backend.say(["for the second"]);
    await second.sees("received", "for the second");
    // A new client takes its first takeover for a late CONNECT of the app's previous run, so each returns once.
    assert.equal(site.network.connections, 4);
  },
});
