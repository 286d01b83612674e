// Checks the client's own MQTT link, with ciqadamq or with Mosquitto behind nginx. Usage: node links.js STORY

const assert = require("node:assert/strict");
const { startMosquitto } = require("./mosquitto.js");
const { Network } = require("./network.js");
const support = require("./support.js");

const { INBOX, LONG_KEEP_ALIVE_SECS, OUTBOX, distinct, ids, setup, startBackend, startPhone, tell, until } = support;

async function begin(options) {
  const { details } = setup;
  if (details) await startMosquitto(details);
  const backend = await startBackend(details?.addresses.tcp);
  const network = new Network(details?.addresses.wss ?? setup.ws);
  const urls = [`${details ? "wss" : "ws"}://${await network.listen()}/mqtt`];
  const phone = startPhone({ urls, mqtt: { ca: details?.ca, keepalive: LONG_KEEP_ALIVE_SECS }, ...options });
  await phone.reach("connected");
  return { backend, network, phone };
}

tell({
  async sizes() {
    const received = [];
    const { backend, phone } = await begin({
      decode: (bytes) => Buffer.from(bytes),
      onMessage: (payload) => received.push(payload),
    });
    const payloads = [0, 1, 127, 128, 16_384, 65_536, 300_000].map((size) => Buffer.alloc(size, "grüße"));
    const properties = { userProperties: { a: ["1", "2"] }, contentType: "text/plain", messageExpiryInterval: 600 };
    for (const payload of payloads) {
      await phone.client.send(OUTBOX, payload);
      await backend.client.publishAsync(INBOX, payload, { qos: 1, properties });
    }
    const withoutRepeats = (all) => [...new Map(all.map((payload) => [payload.length, payload])).values()];
    await until(() => [received, backend.payloads].every((all) => withoutRepeats(all).length === payloads.length));
    assert.deepEqual([received, backend.payloads].map(withoutRepeats), [payloads, payloads]);

    await phone.client.unsubscribe("chat/u1/#");
    await phone.client.subscribe("chat/u1/grüße");
    await backend.publish("unwanted");
    await backend.client.publishAsync("chat/u1/grüße", "wanted", { qos: 0 });
    phone.client.sendTransient(OUTBOX, { text: "transient" });
    await until(() => received.map(String).includes("wanted") && backend.texts().includes("transient"));
    assert.ok(!received.map(String).includes("unwanted"));
  },

  async cut() {
    const { backend, network, phone } = await begin();
    network.losesResponses = true;
    await backend.say(ids(300));
    for (const text of ids(3)) await phone.client.send(OUTBOX, { text });
    await until(() => backend.received.length > 0);
    network.cut();
    await until(() => phone.stored.includes("299") && backend.texts().includes("2"));
    assert.deepEqual([distinct(phone.stored), distinct(backend.texts())], [ids(300), ids(3)]);
  },

  async moved() {
    const { backend, network, phone } = await begin();
    network.change();
    await phone.client.send(OUTBOX, { text: "on the old network" });
    await until(() => phone.statuses.includes("sent on the old network"));

    network.change();
    await backend.say(["for the new network"]);
    phone.client.resume();
    await until(() => phone.stored.includes("for the new network"));
  },

  /** Each direction takes longer than the first deadline. */
  async slow() {
    const { backend, network, phone } = await begin();
    const padding = "x".repeat(200_000);
    network.bytesPerSec = 50_000;
    await phone.client.send(OUTBOX, { text: "up", padding });
    await until(() => phone.statuses.includes("sent up"));

    await backend.publish(JSON.stringify({ id: "down", padding }));
    await phone.client.send(OUTBOX, { text: "meanwhile" });
    await until(() => phone.stored.includes("down") && phone.statuses.includes("sent meanwhile"));
    assert.equal(network.connections, 1);
  },
});
