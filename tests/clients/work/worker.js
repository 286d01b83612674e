// An MQTT.js worker. It forwards each JSON message to bob, prints it, and acknowledges it last. Broken JSON ends it.
// While the file `database-down` exists, it responds with a failure code.

const { existsSync } = require("node:fs");
const mqtt = require("mqtt");

const UNSPECIFIED_ERROR = 0x80;
const { MQTT_PORT, MQTT_USER: username, MQTT_PASSWORD: password, QOS, HANG_AT } = process.env;
let count = 0;

function connect(options) {
  const login = { username, password, protocolVersion: 5, reconnectPeriod: 0 };
  return mqtt.connect(`mqtt://127.0.0.1:${MQTT_PORT}`, { ...login, ...options });
}

async function forward(_topic, payload, _packet, acknowledge) {
  if (existsSync("database-down")) {
    acknowledge(UNSPECIFIED_ERROR);
    return;
  }
  const [sender, number] = JSON.parse(payload);
  const properties = { userProperties: { "x-idempotency-key": `${sender}/${number}` } };
  await writer.publishAsync("chat/bob/inbox", payload, { qos: 2, properties });
  console.log(payload.toString());
  count += 1;
  if (count !== Number(HANG_AT)) {
    acknowledge(0);
  }
}

// The reader gets no confirmation while its handler runs.
const writer = connect({});
const reader = connect({ customHandleAcks: forward });
reader.subscribe("$share/workers/chatsync", { qos: Number(QOS) }, (_error, _grants, suback) => {
  console.log(`granted ${suback.granted[0]}`);
});
process.on("unhandledRejection", (error) => {
  console.log(error instanceof SyntaxError ? "crashed" : error);
  process.exit(1);
});
