// What the stories of ciqadamq-client share. tests/e2e/interop/device_client.rs sets the environment.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { connect, memoryStorage } = require("ciqadamq-client");
const mqtt = require("mqtt");

const WAIT_MS = 90000;
const INBOX = "chat/u1/inbox";
const OUTBOX = "chatsync/u1";
/** A ping may take half of this time, which a busy machine needs. */
const SHORT_KEEP_ALIVE_SECS = 6;
/** With this Keep Alive, only an urgent ping finds a dead link before a story times out. */
const LONG_KEEP_ALIVE_SECS = 300;
const setup = JSON.parse(process.env.SETUP);

/** The functions that free what a story has opened. */
const cleanups = [];

const ids = (count) => Array.from({ length: count }, (_, number) => String(number));
const distinct = (values) => [...new Set(values)];

/** @param {() => unknown} condition */
async function until(condition) {
  const deadline = Date.now() + WAIT_MS;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out: ${condition}`);
    await sleep(50);
  }
}

async function api(method, path, body) {
  const headers = {
    authorization: `Bearer ${setup.api.token}`,
    connection: "close",
    "content-type": "application/json",
  };
  const response = await fetch(`http://${setup.api.addr}/api/v1${path}`, {
    method,
    headers,
    body: JSON.stringify(body),
  });
  const text = await response.text();
  assert.ok(response.ok, text);
  return text && JSON.parse(text);
}

/** A superuser with a persistent session, which keeps the bodies that devices send. */
async function startBackend(address = setup.tcp) {
  const session = { clientId: "backend", clean: false, properties: { sessionExpiryInterval: 600 } };
  const client = await mqtt.connectAsync(`mqtt://${address}`, { ...setup.backend, ...session, protocolVersion: 5 });
  cleanups.push(() => client.endAsync(true));
  const received = [];
  const payloads = [];
  client.on("message", (_topic, payload) => {
    payloads.push(payload);
    if (payload.toString().startsWith("{")) received.push(JSON.parse(payload));
  });
  await client.subscribeAsync("chatsync/#", { qos: 1 });
  const publish = (payload, qos = 1, retain = false) => client.publishAsync(INBOX, payload, { qos, retain });
  return {
    client,
    received,
    payloads,
    texts: () => received.map(({ text }) => text),
    publish,
    say: (messageIds, qos) => Promise.all(messageIds.map((id) => publish(JSON.stringify({ id, text: id }), qos))),
  };
}

/** A client in this process, with a record of its callbacks. */
function startPhone(options) {
  const phone = { stored: [], statuses: [], states: [], errors: [], logins: [], gaps: 0 };
  phone.client = connect({
    urls: [`ws://${setup.ws}`],
    userid: "u1",
    filters: ["chat/u1/#"],
    clientId: "phone",
    storage: memoryStorage(),
    credentials({ refused }) {
      phone.logins.push(refused ? "after a refusal" : "plain");
      return setup.phone;
    },
    onMessage: ({ id }) => phone.stored.push(id),
    onGap: () => phone.gaps++,
    onStatus: ({ status, body }) => phone.statuses.push(`${status} ${body.text}`),
    onState: (state) => phone.states.push(state),
    onError: (error) => phone.errors.push(error),
    ...options,
  });
  phone.reach = (state) => until(() => phone.client.state === state);
  cleanups.push(() => phone.client.close());
  return phone;
}

/** Leaves the phone's session subscribed and offline. */
async function createSession() {
  const phone = startPhone();
  await phone.reach("connected");
  await phone.client.close();
}

/** Runs the story that the command line names. The process must then end by itself. */
async function tell(stories) {
  try {
    await stories[process.argv[2]]();
  } finally {
    for (const cleanup of cleanups.reverse()) await cleanup();
  }
  setTimeout(() => assert.fail(`still open: ${process.getActiveResourcesInfo()}`), 15000).unref();
  console.log("passed");
}

module.exports = {
  INBOX,
  LONG_KEEP_ALIVE_SECS,
  OUTBOX,
  SHORT_KEEP_ALIVE_SECS,
  WAIT_MS,
  api,
  cleanups,
  createSession,
  distinct,
  ids,
  setup,
  startBackend,
  startPhone,
  tell,
  until,
};
