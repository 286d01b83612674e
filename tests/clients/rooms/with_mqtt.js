// Sends one message to two users with MQTT.js.

const mqtt = require("mqtt");

async function main() {
  const { MQTT_PORT, BACKEND: username, BACKEND_PASSWORD: password } = process.env;
  const client = await mqtt.connectAsync(`mqtt://127.0.0.1:${MQTT_PORT}`, { username, password, protocolVersion: 5 });
  const properties = { userProperties: { "x-userids": "ann,bob", id: "7" } };
  await client.publishAsync("chat/{userid}/inbox", "hello, room", { qos: 1, properties });
  await client.endAsync();
}

main();
