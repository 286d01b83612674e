// The phone of bob, with MQTT.js, MQTT 5 and a persistent session. It prints the topic and payload of each message.

const mqtt = require("mqtt");

const { MQTT_PORT, MQTT_USER: username, MQTT_PASSWORD: password } = process.env;
const session = { clientId: "phone", clean: false, properties: { sessionExpiryInterval: 3600 } };
const phone = mqtt.connect(`mqtt://127.0.0.1:${MQTT_PORT}`, { username, password, protocolVersion: 5, ...session });

phone.on("connect", ({ sessionPresent }) => {
  if (!sessionPresent) {
    phone.subscribe({ "chat/bob/inbox": { qos: 2 }, "$session/epoch": { qos: 0 } });
  }
});
phone.on("message", (topic, payload) => console.log(`${topic} ${payload}`));
