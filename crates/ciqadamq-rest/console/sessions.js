// The list of sessions, and the diagnosis of one client.

import { allowedTopics } from "./acl.js";
import { call, can, canWrite } from "./api.js";
import {
  badge,
  box,
  card,
  code,
  duration,
  facts,
  go,
  heading,
  hint,
  link,
  missingNodes,
  notice,
  number,
  table,
  time,
} from "./dom.js";
import { checkbox, confirmed, search, select } from "./forms.js";
import { INTERNAL_PREFIX, isInternal, loadWithoutInternal } from "./internal.js";
import { live, PAGE_SIZE, pager } from "./live.js";
import { loadQueue, queue } from "./queue.js";
import { tracer } from "./trace.js";

const AMQP = 91;
/** @type {Record<number, string>} */
const PROTOCOLS = { 3: "MQTT 3.1", 4: "MQTT 3.1.1", 5: "MQTT 5", [AMQP]: "AMQP 0-9-1" };
/** @type {Values} */
const IS_ONLINE = { online: "true", offline: "false" };
const NEVER_SECS = 0xffff_ffff;

/** @type {Page} */
export const sessions = (params, signal) => [
  heading("Sessions"),
  search(
    "sessions",
    params,
    { prefix: "Client id starts with", username: "Username", userid: "User id" },
    select("State", "state", ["any", "online", "offline"], params.state),
    checkbox("Show internal sessions", "internal", Boolean(params.internal)),
  ),
  card("Results", sessionList("sessions", params, signal)),
  params.prefix &&
    link(`Not listed? Diagnose the client id "${params.prefix}"`, "sessions/show", { clientid: params.prefix }),
];

/** @type {Page} */
export const session = ({ clientid = "", after }, signal) => [
  heading(clientid),
  live(
    signal,
    async () => {
      const diagnosis = await call("GET sessions/{}", { name: clientid });
      const hasQueue = diagnosis.session !== null && !isAmqp(diagnosis);
      return { diagnosis, waiting: hasQueue && (await loadQueue(clientid, after)) };
    },
    ({ diagnosis, waiting }) => [
      ...missingNodes(diagnosis.unreachable_nodes),
      diagnosis.stuck && notice(`This device is stuck. ${diagnosis.stuck.cause} ${diagnosis.stuck.remedy}`, "warning"),
      summary(diagnosis),
      waiting && queue(clientid, after, waiting),
      box("columns", !isAmqp(diagnosis) && subscriptions(diagnosis), drops(diagnosis)),
      denials(diagnosis),
    ],
  ),
  tracer({ clientid }, signal),
];

/** @type {(page: string, params: Values, signal: AbortSignal) => HTMLElement} */
export const sessionList = (page, params, signal) =>
  live(
    signal,
    () => {
      const { state = "", internal, ...filters } = params;
      const query = { ...filters, online: IS_ONLINE[state], limit: PAGE_SIZE };
      const showsInternal = internal || filters.prefix?.startsWith(INTERNAL_PREFIX);
      return showsInternal ? call("GET sessions", { query }) : loadWithoutInternal(query);
    },
    ({ sessions, next }) => [
      table(sessions, next ? "No sessions found so far. The next page continues the search." : "No sessions found.", {
        "Client id": ({ clientid }) => link(clientid, "sessions/show", { clientid }),
        User: owner,
        State: state,
        Protocol: ({ protocol }) => PROTOCOLS[protocol],
        Node: (session) => String(session.node),
        Subscriptions: (session) => number(session.subscriptions),
        Queued: (session) => number(session.queued),
        "In flight": (session) => number(session.inflight),
      }),
      pager(page, params, next),
    ],
  );

/** @param {Schemas["Diagnosis"]} diagnosis */
const isAmqp = ({ session }) => session?.protocol === AMQP;

/** @param {Schemas["SessionView"]} session */
const state = (session) => (session.online ? badge("online", "good") : badge("offline"));

/** @param {Schemas["SessionView"]} session */
function owner(session) {
  const { username, userid } = session;
  if (isInternal(session)) return badge("internal");
  return userid ? link(username, "users/show", { username }) : username;
}

/** @param {Schemas["Diagnosis"]} diagnosis */
function summary({ session, last_disconnect: last }) {
  const disconnect = facts({
    "Last disconnect": last ? `${time(last.at)}: ${last.reason} (${last.code})` : "none recorded",
  });
  if (!session) return card("Session", hint("This client has no session, so nothing is queued for it."), disconnect);
  const connection = {
    State: state(session),
    User: owner(session),
    Node: String(session.node),
    Address: session.address,
    Protocol: PROTOCOLS[session.protocol],
    Connected: time(session.connected_at),
  };
  if (session.protocol === AMQP) {
    const details = facts({ ...connection, Unacknowledged: number(session.inflight) });
    return card("AMQP connection", details, canWrite() && closeAction(session));
  }
  const details = facts({
    ...connection,
    "Keep Alive": session.keep_alive_secs ? `${session.keep_alive_secs} s` : "off",
    "Session expiry": expiry(session),
    ...(session.expires_at && { Expires: time(session.expires_at) }),
    Queued: number(session.queued),
    "In flight": number(session.inflight),
  });
  return card("Session", details, disconnect, canWrite() && actions(session));
}

/** @param {Schemas["SessionView"]} session */
function expiry({ session_expiry_secs: secs }) {
  if (!secs) return "at disconnect";
  return secs === NEVER_SECS ? "never" : duration(secs);
}

/** @param {Schemas["SessionView"]} session */
function actions({ clientid: name, online }) {
  const kick = () => call("DELETE sessions/{}", { name, query: { keep_session: "true" } });
  const remove = () => call("DELETE sessions/{}", { name }).then(() => go("sessions"));
  return box(
    "actions",
    online &&
      confirmed(
        "Kick",
        `Disconnect ${name}?`,
        "Its Will is published. A persistent session stays, and it may reconnect.",
        kick,
      ),
    confirmed(
      "Delete session",
      `Delete the session of ${name}?`,
      "Its subscriptions, queued messages and Will are deleted.",
      remove,
    ),
  );
}

/** @param {Schemas["SessionView"]} session */
function closeAction({ clientid: name }) {
  const close = () => call("DELETE sessions/{}", { name }).then(() => go("sessions"));
  const consequence = "Its unacknowledged messages return to their queues, and its exclusive queues are deleted.";
  return box("actions", confirmed("Kick", `Disconnect ${name}?`, consequence, close));
}

/** @param {Schemas["Diagnosis"]} diagnosis */
function subscriptions({ filters }) {
  const example = (/** @type {string} */ filter) => filter.replace(/^\$share\/[^/]*\//, "").replace(/[+#]/g, "test");
  return card(
    "Subscriptions",
    table(filters, "This client has no subscriptions.", {
      Filter: ({ filter }) => code(filter),
      QoS: ({ qos }) => String(qos),
      ...(can("publish") && { Test: ({ filter }) => link("Publish", "publish", { topic: example(filter) }) }),
    }),
  );
}

/** @param {Schemas["Diagnosis"]} diagnosis */
function drops({ dropped }) {
  return card(
    "Dropped messages",
    table(Object.entries(dropped), "None recorded.", {
      Reason: ([reason]) => reason.replaceAll("_", " "),
      Messages: ([, count]) => number(count),
    }),
  );
}

/** @param {Schemas["Diagnosis"]} diagnosis */
function denials({ denials, clientid, session, permitted }) {
  return card(
    "Recent denials",
    table(denials, "None recorded.", {
      Time: ({ at }) => time(at),
      Action: ({ action }) => action,
      "Topic or user": ({ subject }) => code(subject),
      Reason: ({ reason }) => reason,
      Count: ({ count }) => number(count),
      ACL: ({ action, subject }) =>
        action !== "connect" && link("Check", "acl", { username: session?.username, clientid, action, topic: subject }),
    }),
    denials.some(({ action }) => action !== "connect") && permitted && allowedTopics(permitted),
  );
}
