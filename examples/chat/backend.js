// The chat backend: it creates users, routes messages, and turns the broker's events into messages for devices.
// Any number of copies can run at once. `node backend.js` starts one with the settings in its environment.

const { createHmac } = require("node:crypto");
const { call, connect, consume, publish, publishNotice } = require("./broker.js");
const { PermanentError } = require("./failures.js");
const { addText } = require("./history.js");
const { notify, push } = require("./push.js");

/** A real backend keeps contacts in its database. */
const CONTACTS = new Map([
  ["u1", ["u2"]],
  ["u2", ["u1"]],
]);
/** So it does with the members of a room. No device of u3 has ever connected. */
const ROOMS = new Map([["lobby", ["u1", "u2", "u3"]]]);
const DEVICES = ["phone", "laptop"];
/** An id must be valid in a User Property, and fit an idempotency key and a receipt. */
const ID = /^[\w-]{1,64}$/;
/** A forwarded message must fit `mqtt.max_packet_size`, and JSON takes up to six bytes for a character. */
const TEXT_LENGTH_MAX = 100_000;
/** Old presence is useless, so it must not wait for a slow device. */
const PRESENCE_SECS = 10;
/** The second level is the backend's userid, so no user may read these topics. */
const PUSH_RETRIES = "push-retries/backend";
const DAY_SECS = 24 * 3600;
/** A notification is useless after a day. It is tried until then, and never parked. */
const PUSH_QUEUE = { age_max_secs: DAY_SECS, work: { park_after_secs: 2 * DAY_SECS } };
/** A message without one of these User Properties causes both a push event and a receipt. */
const NO_EVENTS = { "x-ciqadamq-events": "" };
const ONLY_PUSH = { "x-ciqadamq-events": "offline" };
const QUOTA_EXCEEDED = 0x97;
const ALREADY_EXISTS = 409;

/** @typedef {import("./broker.js").Broker} Broker */
/** @typedef {import("mqtt").MqttClient} MqttClient */
/** @typedef {import("./push.js").Notification} Notification */
/** @typedef {Broker & { secret: string, historyFile?: string }} Settings All copies have the same secret and file. */
/** @typedef {{ id: string, from: string, at: number, text: string, to?: string, room?: string }} Message */
/** @typedef {{ id?: unknown, to?: unknown, room?: unknown, text?: unknown }} Request */
/** @typedef {Awaited<ReturnType<typeof startBackend>>} Backend */

/** @param {Settings} broker */
async function startBackend(broker) {
  const account = await createUser(broker, "backend", "backend", true);
  // One login for each device, so that a lost phone can be revoked alone.
  const logins = await Promise.all(
    [...CONTACTS.keys()].flatMap((userid) => DEVICES.map((name) => createUser(broker, `${userid}-${name}`, userid))),
  );

  const sender = connect(broker, account, "sender");
  /** @param {Notification} notification */
  const postpone = (notification) => postponePush(sender, notification);
  await consume(broker, account, "routers", "chatsync/+", (topic, body) => route(broker, sender, topic, body));
  await consume(broker, account, "push", "$events/offline/+", (_, event) => push(event, postpone), PUSH_QUEUE);
  await consume(broker, account, "push-retries", `${PUSH_RETRIES}/+`, (_, retry) => notify(retry), PUSH_QUEUE);
  await consume(broker, account, "ticks", "$events/delivered/+", (_, event) => tick(sender, event));
  await consume(broker, account, "presence", "$events/presence/+", (_, event) => forwardPresence(broker, event));

  return {
    devices: logins.map((login) => ({ ...login, contacts: CONTACTS.get(login.userid) })),
    presence: (/** @type {string[]} */ userids) => call(broker, "POST", "presence", { userids }),
  };
}

/**
 * Stores a valid message and forwards it. The sender of an invalid one gets the reason.
 * @param {Settings} settings
 * @param {MqttClient} sender
 * @param {string} topic The ACL guarantees that it ends with the publisher's userid.
 * @param {Request} request
 */
async function route({ historyFile }, sender, topic, request) {
  const { id } = request;
  if (typeof id !== "string" || !ID.test(id)) throw new PermanentError("the id is invalid");
  const from = topic.split("/")[1];
  const verdict = validate(from, id, request);
  if ("reason" in verdict) {
    const properties = { userProperties: { ...NO_EVENTS, ...keyOf(from, id) } };
    await publish(sender, `chat/${from}/refused`, { id, reason: verdict.reason }, properties);
    return;
  }
  const { message, userids } = verdict;
  if (historyFile) addText(historyFile, message, userids);
  await (message.room ? routeToRoom(sender, message, userids) : routeToPerson(sender, message));
}

/**
 * @param {string} from
 * @param {string} id
 * @param {Request} request
 * @returns {{ message: Message, userids: string[] } | { reason: string }} The userids include the sender's.
 */
function validate(from, id, { to, room, text }) {
  if (typeof text !== "string" || text.length > TEXT_LENGTH_MAX) {
    return { reason: `the text must be a string of at most ${TEXT_LENGTH_MAX} characters` };
  }
  const message = { id, from, at: Date.now(), text };
  if (typeof room === "string") {
    // These rooms never change. If yours do, use the stored members: a retry for other userids is a new message.
    const userids = ROOMS.get(room);
    if (!userids?.includes(from)) return { reason: "the sender is no member of the room" };
    return { message: { ...message, room }, userids };
  }
  if (typeof to !== "string") return { reason: "the text has no recipient" };
  if (!CONTACTS.get(from)?.includes(to)) return { reason: "the recipient is no contact of the sender" };
  return { message: { ...message, to }, userids: [from, to] };
}

/**
 * Sends a message to all devices of its recipient, and a copy to those of its sender.
 * @param {MqttClient} sender
 * @param {Message} message
 */
async function routeToPerson(sender, message) {
  const { id, from, to } = message;
  // A receipt has no payload, but it repeats these properties.
  const properties = { correlationData: Buffer.from(id), userProperties: { from, ...keyOf(from, id) } };
  const ofOwnCopy = { userProperties: { ...NO_EVENTS, ...keyOf(from, id) } };
  await Promise.all([
    publish(sender, `chat/${to}/inbox`, message, properties),
    publish(sender, `chat/${from}/sent`, message, ofOwnCopy),
  ]);
}

/**
 * Sends one message to all members of a room, its sender among them. The broker puts each userid in place of `{userid}`.
 * @param {MqttClient} sender
 * @param {Message} message
 * @param {string[]} members
 */
async function routeToRoom(sender, message, members) {
  const userProperties = { "x-userids": members.join(","), ...ONLY_PUSH, ...keyOf(message.from, message.id) };
  await publish(sender, "chat/{userid}/room", message, { userProperties });
}

/**
 * Tells the devices of a message's sender that a device of the recipient has acknowledged it.
 * @param {MqttClient} sender
 * @param {{ userid: string, topic: string, correlation_data?: string, user_properties?: [string, string][] }} receipt
 */
async function tick(sender, { userid, topic, correlation_data: id, user_properties }) {
  const from = new Map(user_properties).get("from");
  // Other publishers' messages have receipts too, as all messages do until cluster version 9 is in force.
  if (topic !== `chat/${userid}/inbox` || !from || !id) return;
  await publish(sender, `chat/${from}/delivered`, { id }, { userProperties: { ...NO_EVENTS, ...keyOf(from, id) } });
}

/**
 * The broker ignores a second message with this User Property on the same topic, whether a worker or the phone repeats it.
 * With the userid in the key, no user can suppress another's message.
 * @param {string} from
 * @param {string} id
 */
function keyOf(from, id) {
  return { "x-idempotency-key": `${from}:${id}` };
}

/**
 * Leaves a notification to the broker's retries. Each token has its own topic, and so its own lane.
 * @param {MqttClient} sender
 * @param {Notification} notification
 */
async function postponePush(sender, notification) {
  await publish(sender, `${PUSH_RETRIES}/${encodeURIComponent(notification.token)}`, notification).catch((error) => {
    if (error.code !== QUOTA_EXCEEDED) throw error;
    console.error(`no room to retry a push to ${notification.token}`);
  });
}

/**
 * Devices cannot read the events, so the backend decides who sees whom.
 * A copy that has lost its connection can still forward an old event, so the devices compare `at`.
 * @param {Broker} broker
 * @param {{ userid: string, online: boolean, at: number }} event
 */
async function forwardPresence(broker, event) {
  for (const contact of CONTACTS.get(event.userid) ?? []) {
    await publishNotice(broker, `presence/${contact}/${event.userid}`, event, PRESENCE_SECS);
  }
}

/**
 * Creates a user, unless another copy or an earlier start has. Each of them derives the same password.
 * A real backend creates a random password at sign-up, and gets its own from a secret store.
 * @param {Settings} broker
 * @param {string} username
 * @param {string} userid
 * @returns {Promise<import("./broker.js").Login>}
 */
async function createUser(broker, username, userid, superuser = false) {
  const login = { username, userid, password: createHmac("sha256", broker.secret).update(username).digest("hex") };
  await call(broker, "POST", "users", { ...login, superuser }, [ALREADY_EXISTS]);
  return login;
}

async function main() {
  const { API_URL: apiUrl, MQTT_URL: mqttUrl, API_TOKEN: token, BACKEND_SECRET: secret } = process.env;
  if (!apiUrl || !mqttUrl || !token || !secret) throw new Error("set API_URL, MQTT_URL, API_TOKEN and BACKEND_SECRET");
  await startBackend({ apiUrl, mqttUrl, token, secret, historyFile: process.env.HISTORY_FILE });
  console.log("the backend is ready");
}

if (require.main === module) {
  main().catch((error) => {
    console.error(`error: ${error.message}`);
    process.exit(1);
  });
}

module.exports = { startBackend };
