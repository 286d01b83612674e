// Checks how the client receives in Node.js. Usage: node receiving.js STORY

const assert = require("node:assert/strict");
const { fork } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { memoryStorage } = require("ciqadamq-client");
const mqtt = require("mqtt");
const { Network } = require("./network.js");
const support = require("./support.js");

const { INBOX, SHORT_KEEP_ALIVE_SECS, WAIT_MS } = support;
const { api, createSession, distinct, ids, setup, startBackend, startPhone, tell, until } = support;
const BACKLOG = 3000;
const KILLED_AFTER = 300;
const FILE = `${setup.dir}/stored`;

const storedIds = () => fs.readFileSync(FILE, "utf8").split("\n").slice(0, -1);

/** The number of messages that the phone has not acknowledged. */
async function queued() {
  const { session } = await api("GET", "/sessions/phone");
  return session.queued + session.inflight;
}

/** This app stores asynchronously. The system kills it before the write of `fatalId`. */
function runApp(fatalId) {
  startPhone({
    async onMessage({ id }) {
      await sleep(1);
      if (id === fatalId) process.kill(process.pid, "SIGKILL");
      await fs.promises.appendFile(FILE, `${id}\n`);
    },
  });
}

const STORIES = {
  async kill() {
    await createSession();
    const backend = await startBackend();
    await backend.say(ids(BACKLOG));
    const [, signal] = await once(fork(__filename, ["app"], { timeout: WAIT_MS }), "exit");
    assert.equal(signal, "SIGKILL");
    assert.equal(storedIds().length, KILLED_AFTER);

    await backend.say(["last"]);
    runApp();
    // Each deadline covers a part of the backlog, because a busy machine can need minutes for all of it.
    const isComplete = () => storedIds().includes("last");
    while (!isComplete()) {
      const wanted = storedIds().length + 100;
      await until(() => isComplete() || storedIds().length >= wanted);
    }
    assert.deepEqual(distinct(storedIds()), [...ids(BACKLOG), "last"]);
  },

  async unreadable() {
    const unreadable = ["hello", "", Buffer.from([0xff]), "null", "7", "[]"];
    await createSession();
    const backend = await startBackend();
    for (const payload of unreadable) await backend.publish(payload);
    await backend.say(["readable"]);

    const phone = startPhone();
    await until(async () => (await queued()) === 0);
    assert.deepEqual(phone.stored, ["readable"]);
    assert.deepEqual(
      phone.errors.map(({ code, message }) => `${code}: ${message}`),
      unreadable.map(() => `undecodable: skipped a message on ${INBOX}`),
    );
  },

  async failure() {
    await createSession();
    await (await startBackend()).say(ids(3));
    const network = new Network(setup.tcp);
    const calls = [];
    let isFull = true;
    const phone = startPhone({
      urls: [`mqtt://${await network.listen()}`],
      mqtt: { keepalive: SHORT_KEEP_ALIVE_SECS },
      async onMessage({ id }) {
        calls.push(id);
        if (id === "1" && isFull) throw new Error("the disk is full");
      },
    });
    await until(() => network.pingResponses >= 2);
    assert.deepEqual(distinct(calls), ["0", "1"]);
    assert.equal(await queued(), 2);
    assert.equal(phone.errors[0].cause.message, "the disk is full");

    isFull = false;
    await until(async () => (await queued()) === 0);
    assert.match(calls.join(""), /^011+2$/);
    assert.equal(network.connections, 1);
  },

  async reconnect() {
    await createSession();
    await (await startBackend()).say(ids(2));
    const network = new Network(setup.tcp);
    const steps = [];
    const phone = startPhone({
      urls: [`mqtt://${await network.listen()}`],
      async onMessage({ id }) {
        steps.push(`begin ${id}`);
        if (steps.length === 1) {
          network.cut();
          await until(() => network.connections === 2 && phone.client.state === "connected");
        } else if (id === "0") {
          // The broker has read every earlier packet when it confirms this one.
          await phone.client.send(support.OUTBOX, { text: "probe" });
          await until(() => phone.statuses.includes("sent probe"));
          steps.push(`${await queued()} queued`);
        }
        steps.push(`end ${id}`);
      },
    });
    await until(async () => (await queued()) === 0);
    assert.deepEqual(steps, ["begin 0", "end 0", "begin 0", "2 queued", "end 0", "begin 1", "end 1"]);
  },

  async retained() {
    const backend = await startBackend();
    const phone = startPhone();
    await phone.reach("connected");
    await phone.client.pause();
    await backend.publish(JSON.stringify({ id: "value" }), 1, true);
    await api("DELETE", "/sessions/phone/messages");
    phone.client.resume();
    await until(() => phone.stored.length > 0);
    assert.deepEqual(phone.stored, ["value"]);
  },

  async gap() {
    const backend = await startBackend();
    const phone = startPhone();
    await until(() => phone.gaps === 1);
    await phone.client.pause();
    await backend.say(["kept"]);
    phone.client.resume();
    await phone.reach("connected");
    await until(async () => (await queued()) === 0);
    assert.equal(phone.gaps, 1);

    await phone.client.pause();
    await backend.say(["lost"]);
    await api("DELETE", "/sessions/phone/messages");
    phone.client.resume();
    await until(() => phone.gaps === 2);
    assert.deepEqual(phone.stored, ["kept"]);
  },

  async closing() {
    await createSession();
    await (await startBackend()).say(ids(5));
    const steps = [];
    const slowly = async (name) => {
      steps.push(`begin ${name}`);
      await until(() => phone.client.state === "closed");
      steps.push(`end ${name}`);
    };
    const storage = memoryStorage();
    const phone = startPhone({
      storage,
      onMessage: ({ id }) => slowly(`message ${id}`),
      onStatus: ({ status, body }) => slowly(`${status} ${body.text}`),
    });
    for (const text of ["a", "b"]) await phone.client.send(support.OUTBOX, { text });
    await until(() => steps.length === 2);
    await phone.client.close();
    const expected = ["begin message 0", "begin pending a", "end message 0", "end pending a"];
    assert.deepEqual([...steps].sort(), expected);

    // The next client gets what the closed one has not reported.
    const next = startPhone({ storage });
    await until(() => next.stored.includes("4") && next.statuses.includes("sent b"));
    assert.deepEqual(next.stored.slice(-4), ["1", "2", "3", "4"]);
    assert.ok(next.statuses.includes("sent a"));
    assert.deepEqual(steps.sort(), expected);
  },

  async decoding() {
    await createSession();
    await (await startBackend()).say(ids(3));
    const phone = startPhone({
      async decode(payload) {
        const message = JSON.parse(Buffer.from(payload));
        await sleep(message.id === "0" ? 50 : 0);
        if (message.id === "1") throw new Error("the key is wrong");
        return message;
      },
    });
    await until(async () => (await queued()) === 0);
    assert.deepEqual(phone.stored, ["0", "2"]);
    assert.deepEqual(
      phone.errors.map(({ code, cause }) => `${code}: ${cause.message}`),
      ["undecodable: the key is wrong"],
    );
  },

  async filters() {
    const [old, added] = ["chat/u1/old", "chat/u1/added"];
    const backend = await startBackend();
    const earlierVersion = startPhone({ filters: [INBOX, old] });
    await earlierVersion.reach("connected");
    await earlierVersion.client.close();

    const phone = startPhone({ filters: [INBOX] });
    const round = async (number) => {
      for (const topic of [old, added, INBOX]) {
        await backend.client.publishAsync(topic, JSON.stringify({ id: `${topic} ${number}` }), { qos: 1 });
      }
      await until(() => phone.stored.includes(`${INBOX} ${number}`));
    };
    await Promise.all([phone.client.unsubscribe(old), phone.client.subscribe(added)]);
    await round(1);
    await phone.client.unsubscribe(added);
    await assert.rejects(phone.client.subscribe("chat/u2/#"), { code: "subscription", reasonCode: 0x87 });
    await round(2);
    assert.deepEqual(phone.stored, [`${added} 1`, `${INBOX} 1`, `${INBOX} 2`]);
    assert.deepEqual([phone.states, phone.gaps], [["connecting", "connected"], 1]);
  },

  async restored() {
    const backend = await startBackend();
    const storage = memoryStorage();
    const old = startPhone({ storage });
    await until(() => storage.getEpoch("u1"));
    const backup = memoryStorage();
    await backup.setEpoch("u1", await storage.getEpoch("u1"));
    await backend.say(ids(20));
    await until(async () => old.stored.length === 20 && (await queued()) === 0);
    await old.client.close();

    /** Resolves to the number of reloads in one run of the app. */
    const gapsWith = async (storage, id) => {
      const phone = startPhone({ storage });
      await phone.reach("connected");
      await backend.say([id]);
      await until(async () => phone.stored.includes(id) && (await queued()) === 0);
      await phone.client.close();
      return phone.gaps;
    };
    assert.equal(await gapsWith(storage, "for the old phone"), 0);
    assert.equal(await gapsWith(backup, "for the new phone"), 1);
    assert.equal(await gapsWith(backup, "for its next start"), 0);
  },

  /** An earlier version of the app, or `fanout.auto_subscribe`, can leave a subscription at QoS 2. */
  async qos2() {
    const session = { clientId: "phone", clean: false, properties: { sessionExpiryInterval: 600 } };
    const earlier = await mqtt.connectAsync(`ws://${setup.ws}`, { ...setup.phone, ...session, protocolVersion: 5 });
    await earlier.subscribeAsync(INBOX, { qos: 2 });
    await earlier.endAsync();
    const backlog = ids(250);
    await (await startBackend()).say(backlog, 2);

    const stuck = startPhone({ filters: [], onMessage: () => Promise.reject(new Error("the disk is full")) });
    await until(() => stuck.errors.length >= 2);
    await stuck.client.close();
    const phone = startPhone({ filters: [] });
    await until(() => phone.stored.includes(backlog.at(-1)));
    assert.deepEqual(phone.stored, backlog);
    await until(async () => (await queued()) === 0);
  },
};

if (process.argv[2] === "app") runApp(String(KILLED_AFTER));
else tell(STORIES);
