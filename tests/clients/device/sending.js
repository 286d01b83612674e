// Checks how the client sends in Node.js. Usage: node sending.js STORY

const assert = require("node:assert/strict");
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
