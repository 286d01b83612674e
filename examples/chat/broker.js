// The backend's connections to the broker. A message is acknowledged only when the work for it is confirmed.

const { randomUUID } = require("node:crypto");
const mqtt = require("mqtt");
const { PermanentError, parseObject } = require("./failures.js");

const REQUEST_MS = 10_000;
/**
 * The Reason Codes for an invalid list of userids, topic or payload.
 * Others can pass, such as 0x80 without a quorum and 0x97 in a full store.
 */
const PERMANENT_CODES = [0x83, 0x90, 0x99];
const PERMANENT_STATUSES = [400, 413];
const SUCCESS = 0;
/** After this Reason Code, a work queue tries the message again. */
const FAILURE = 0x80;

/** @typedef {{ apiUrl: string, mqttUrl: string, token: string }} Broker */
/** @typedef {{ username: string, userid: string, password: string }} Login */
/** @typedef {{ work: { park_after_secs?: number }, age_max_secs?: number }} Declaration */

/**
 * Declares a work queue, and handles its JSON messages one at a time. The connection reads nothing meanwhile, so `handle`
 * must publish on another one. If it throws, the broker tries the message again, and only that sender waits.
 * @template Body
 * @param {Broker} broker
 * @param {Login} login
 * @param {string} name
 * @param {string} filter
 * @param {(topic: string, body: Body) => Promise<void>} handle
 * @param {Declaration} declaration
 */
async function consume(broker, login, name, filter, handle, declaration = { work: {} }) {
  await call(broker, "PUT", `groups/${encodeURIComponent(`${name}/${filter}`)}`, declaration);

  /** @type {(topic: string, payload: Buffer) => Promise<number>} Returns the Reason Code for PUBACK. */
  async function attempt(topic, payload) {
    try {
      await handle(topic, parseObject(payload.toString()));
      return SUCCESS;
    } catch (error) {
      const isInvalid = error instanceof PermanentError;
      console.error(`${name} ${isInvalid ? "dropped" : "failed"} a message on ${topic}: ${error}`);
      return isInvalid ? SUCCESS : FAILURE;
    }
  }

  const client = connect(broker, login, name, {
    async customHandleAcks(topic, payload, _packet, acknowledge) {
      const connection = client.stream;
      const code = await attempt(topic, payload);
      // On a later connection, the same Packet Identifier would acknowledge another message.
      if (client.connected && client.stream === connection) acknowledge(code);
    },
  });

  await new Promise((resolve) => {
    client.on("connect", () => {
      const connection = client.stream;
      client.subscribeAsync(`$share/${name}/${filter}`, { qos: 1 }).then(resolve, (error) => {
        console.error(`${name} cannot subscribe, and connects again: ${error}`);
        connection.destroy();
      });
    });
  });
}

/**
 * Opens a clean session, which is enough for a work queue. Each copy of the backend has client ids of its own.
 * @param {Broker} broker
 * @param {Login} login
 * @param {string} name
 * @param {mqtt.IClientOptions} [options]
 */
function connect({ mqttUrl }, { username, password }, name, options) {
  const client = mqtt.connect(mqttUrl, {
    clientId: `${name}-${randomUUID()}`,
    username,
    password,
    protocolVersion: 5,
    reconnectOnConnackError: true,
    resubscribe: false,
    ...options,
  });
  client.on("error", (error) => console.error(`${name}: ${error.message}`));
  return client;
}

/**
 * Publishes JSON at QoS 2, and returns when the broker has stored it.
 * @param {mqtt.MqttClient} client
 * @param {string} topic
 * @param {object} body
 * @param {mqtt.IClientPublishOptions["properties"]} [properties]
 */
async function publish(client, topic, body, properties) {
  await client.publishAsync(topic, JSON.stringify(body), { qos: 2, properties }).catch((error) => {
    throw PERMANENT_CODES.includes(error.code) ? new PermanentError(error.message) : error;
  });
}

/**
 * Publishes JSON at QoS 0 to the connected devices. The broker stores nothing, and causes no push notification.
 * It uses the API, because MQTT does not confirm such a message.
 * @param {Broker} broker
 * @param {string} topic
 * @param {object} body
 * @param {number} expirySecs
 */
async function publishNotice(broker, topic, body, expirySecs) {
  const properties = { message_expiry_secs: expirySecs };
  const message = { topic, payload: JSON.stringify(body), qos: 0, online_only: true, properties };
  await call(broker, "POST", "publish", message);
}

/**
 * Calls the API, and returns the JSON of its response.
 * @param {Broker} broker
 * @param {string} method
 * @param {string} path
 * @param {object} body
 * @param {number[]} [allowedStatuses] These are no failures.
 */
async function call({ apiUrl, token }, method, path, body, allowedStatuses = []) {
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
  const signal = AbortSignal.timeout(REQUEST_MS);
  const response = await fetch(`${apiUrl}/api/v1/${path}`, { method, headers, body: JSON.stringify(body), signal });
  if (response.ok || allowedStatuses.includes(response.status)) return response.json();
  const reason = `${method} ${path}: ${response.status} ${await response.text()}`;
  throw PERMANENT_STATUSES.includes(response.status) ? new PermanentError(reason) : new Error(reason);
}

module.exports = { call, connect, consume, publish, publishNotice };
