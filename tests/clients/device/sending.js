// Checks how the client sends in Node.js. Usage: node sending.js STORY

const assert = require("node:assert/strict");
const { memoryStorage } = require("ciqadamq-client");
const { Network } = require("./network.js");
const { OUTBOX, distinct, setup, startBackend, startPhone, tell, until } = require("./support.js");

const MAX_PACKET_SIZE = 2000;

const outcomes = (phone) => phone.statuses.filter((status) => !status.startsWith("pending"));

tell({
  async pause() {
    const backend = await startBackend();
    const network = new Network(setup.ws);
    const phone = startPhone({ urls: [`ws://${await network.listen()}`] });
    await phone.reach("connected");
    network.losesResponses = true;
    const first = await phone.client.send(OUTBOX, { text: "unconfirmed" });
    await until(() => backend.received.length === 1);
    await phone.client.pause();
    const second = await phone.client.send(OUTBOX, { text: "in the background" });
    assert.deepEqual(outcomes(phone), []);

    network.cut();
    phone.client.resume();
    await until(() => outcomes(phone).length === 2 && backend.texts().includes("in the background"));
    assert.deepEqual(outcomes(phone), ["sent unconfirmed", "sent in the background"]);
    assert.deepEqual(distinct(backend.received.map(({ id }) => id)), [first, second]);
  },

  async bytes() {
    const backend = await startBackend();
    const bytes = Uint8Array.from({ length: 100_000 }, (_, index) => index);
    const storage = memoryStorage();
    const offline = startPhone({ storage });
    await offline.client.pause();
    for (const file of [bytes, bytes.buffer, new Blob([bytes])]) {
      await assert.rejects(offline.client.send(OUTBOX, { file }), { code: "invalid" });
    }
    for (const message of [bytes.buffer, bytes.subarray(254, 258), new Uint8Array(0)]) {
      await offline.client.send(OUTBOX, message);
    }
    await offline.client.close();

    const sent = [];
    const phone = startPhone({ storage, onStatus: ({ status, bytes }) => status === "sent" && sent.push(bytes) });
    await until(() => sent.length === 3 && backend.payloads.length === 3);
    phone.client.sendTransient(OUTBOX, Uint8Array.of(0xff));
    await until(() => backend.payloads.length === 4);
    const expected = [bytes, Uint8Array.of(254, 255, 0, 1), new Uint8Array(0)];
    assert.deepEqual(sent, expected);
    assert.deepEqual(
      backend.payloads.map((payload) => new Uint8Array(payload)),
      [...expected, Uint8Array.of(0xff)],
    );
  },

  async leaving() {
    const backend = await startBackend();
    const phone = startPhone();
    await phone.reach("connected");
    for (const text of ["0", "1", "2"]) void phone.client.send(OUTBOX, { text });
    await phone.client.pause();
    await until(() => backend.received.length === 3);
    assert.deepEqual(backend.texts(), ["0", "1", "2"]);
  },

  /** The first response is lost, so the broker must also tell a repeated packet that nobody takes it. */
  async unheard() {
    const backend = await startBackend();
    const network = new Network(setup.ws);
    const phone = startPhone({ urls: [`ws://${await network.listen()}`] });
    await phone.reach("connected");
    network.losesResponses = true;
    for (const text of ["early", "second"]) await phone.client.send("updates", { text });
    await phone.client.send(OUTBOX, { text: "other topic" });
    network.cut();
    await until(() => phone.errors.filter(({ reasonCode }) => reasonCode === 0x10).length >= 2);
    await until(() => outcomes(phone).length > 0);
    assert.deepEqual(outcomes(phone), ["sent other topic"]);

    await backend.client.subscribeAsync("updates", { qos: 1 });
    await until(() => outcomes(phone).length === 3 && backend.received.length === 3);
    assert.deepEqual(backend.texts(), ["other topic", "early", "second"]);
  },

  async forbidden() {
    const backend = await startBackend();
    const phone = startPhone();
    await phone.client.send("chatsync/u2", { text: "forbidden" });
    await phone.client.send(OUTBOX, { text: "allowed" });
    await until(() => outcomes(phone).length === 2 && backend.texts().includes("allowed"));
    assert.deepEqual(outcomes(phone), ["refused forbidden", "sent allowed"]);
    assert.deepEqual(distinct(backend.texts()), ["allowed"]);
    // An app may sign its user out after a refused login.
    assert.deepEqual(phone.logins, ["plain", "plain"]);
  },

  async size() {
    const backend = await startBackend();
    // The fixed header, the topic's length, the Packet Identifier and the properties' length take 8 bytes.
    const room = MAX_PACKET_SIZE - 8 - OUTBOX.length;
    const bodyOf = (text, bytes) => {
      const body = { id: text, text, padding: "" };
      return { ...body, padding: "x".repeat(bytes - JSON.stringify(body).length) };
    };
    const phone = startPhone();
    // The client does not know the limit before its first connection.
    await phone.client.send(OUTBOX, bodyOf("early", room + 1));
    await phone.reach("connected");
    await assert.rejects(phone.client.send(OUTBOX, bodyOf("larger", room + 1)), { code: "too-large" });
    assert.throws(() => phone.client.sendTransient(OUTBOX, bodyOf("larger", room - 2)), { code: "too-large" });
    phone.client.sendTransient(OUTBOX, bodyOf("transient", room - 3));
    await phone.client.send(OUTBOX, bodyOf("largest", room));

    await until(() => outcomes(phone).length === 2 && backend.received.length === 2);
    assert.deepEqual(outcomes(phone), ["refused early", "sent largest"]);
    assert.deepEqual(backend.texts().sort(), ["largest", "transient"]);
    assert.deepEqual(phone.states, ["connecting", "connected"]);
  },
});
