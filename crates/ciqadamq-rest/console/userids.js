// The list of bans, and one person by user id, whatever the kind of login.

import { call, can } from "./api.js";
import {
  badge,
  box,
  button,
  card,
  code,
  facts,
  fill,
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
import { confirmed, dialog, form, input } from "./forms.js";
import { endingGroups } from "./groups.js";
import { live, PAGE_SIZE, pager } from "./live.js";
import { sessionList } from "./sessions.js";
import { accounts } from "./store.js";

/** @type {Page} */
export const userids = (params, signal) => [
  heading("Bans and logouts"),
  card(
    "Log out, ban or erase",
    form([input("User id", "userid", "", { required: true })], "Open", async (values) => go("userids/show", values)),
  ),
  card(
    "Bans",
    live(
      signal,
      () => call("GET bans", { query: { after: params.after, limit: PAGE_SIZE } }),
      ({ bans, next }) => [
        table(bans, "Nobody is banned.", {
          "User id": ({ userid }) => useridLink(userid),
          Since: ({ disabled_at }) => (disabled_at ? time(disabled_at) : ""),
        }),
        pager("userids", params, next),
      ],
    ),
  ),
];

/** @type {Page} */
export const person = ({ userid = "", after }, signal) => [
  heading(userid),
  card(
    "Access",
    live(
      signal,
      () => call("GET userids/{}", { name: userid }),
      (status) => [
        ...warnings(status),
        facts({
          State: status.disabled ? badge("banned", "bad") : badge("not banned", "good"),
          "Last logout": status.logged_out_at ? time(status.logged_out_at) : "none",
          "Built-in users": link("List them", "users", { userid }),
        }),
        can("users") && actions(status),
      ],
    ),
  ),
  ...(can("read") ? activity(userid, after, signal) : [hint("Presence and devices need the scope read.")]),
];

/** @type {(userid: string, after: string | undefined, signal: AbortSignal) => Child[]} */
const activity = (userid, after, signal) => [
  ...presenceAndStore(async () => userid, signal),
  card("Devices", sessionList("userids/show", { userid, after }, signal)),
  card(
    "Recent logins",
    live(signal, () => call("GET userids/{}/logins", { name: userid }), recentLogins),
  ),
];

/** @param {Schemas["RecentLogins"]} response */
const recentLogins = ({ clients, refused_logins, unreachable_nodes }) => [
  ...missingNodes(unreachable_nodes),
  table(clients, "No client is recorded.", {
    "Client id": ({ clientid }) => code(clientid),
    Username: ({ username }) => username,
    State: ({ online }) => (online ? badge("online", "good") : badge("offline")),
    Since: ({ since }) => time(since),
    "Last disconnect": ({ disconnect_code }) => disconnect_code,
  }),
  table(refused_logins, "No refused login is recorded.", {
    "Refused at": ({ at }) => time(at),
    "Client id": ({ clientid }) => code(clientid),
    Username: ({ username }) => username,
    Address: ({ address }) => address,
    Reason: ({ reason }) => reason,
    Count: ({ count }) => number(count),
  }),
];

/** @param {string} userid */
export const useridLink = (userid) => link(userid, "userids/show", { userid });

/**
 * The cards with the presence of a user id, and its use of the store.
 * @param {() => Promise<string>} findUserid
 * @param {AbortSignal} signal
 */
export const presenceAndStore = (findUserid, signal) => [
  card(
    "Presence",
    live(signal, async () => loadPresence(await findUserid()), presence),
  ),
  card(
    "Use of the store",
    live(
      signal,
      async () => call("GET store", { query: { userid: await findUserid() } }),
      (status) => [accounts(status)],
    ),
  ),
];

/** @param {string} userid */
async function loadPresence(userid) {
  return (await call("POST presence", { body: { userids: [userid] } })).presence[userid];
}

/** @param {Schemas["Presence"] | undefined} user */
const presence = (user) => [
  user &&
    facts({
      State: user.online ? badge("online", "good") : badge("offline"),
      "Connections of this user id": number(user.devices),
      "Last seen": user.devices ? "now" : user.last_seen ? time(user.last_seen) : "unknown",
    }),
];

/** @param {Schemas["UseridDetails"]} status */
const warnings = (status) => (status.warnings ?? []).map(({ message }) => notice(message, "warning"));

/**
 * Warns if nobody has a user id, because the broker accepts any.
 * @param {string} userid
 */
function unknownUserid(userid) {
  const element = box("stack");
  const query = { userid, limit: "1" };
  const warning = `No user and no session has the user id ${userid}. It can differ from the login name.`;
  Promise.all([call("GET users", { query }), call("GET sessions", { query })]).then(
    ([{ users }, { sessions }]) => fill(element, [!users.length && !sessions.length && notice(warning, "warning")]),
    () => element.remove(),
  );
  return element;
}

/** @param {Schemas["UseridDetails"]} status */
function actions(status) {
  const { userid: name, disabled, logged_out_at } = status;
  const loss = "Its devices are disconnected, and their sessions and queued messages are deleted.";
  const erased =
    "So are its built-in users, its presence, and its retained and delayed messages. This cannot be undone.";
  const stays = "Its tokens from before the ban stay refused until you clear the logout, as do all tokens without iat.";
  const admitted = "All its unexpired tokens log in again, also those from before the logout. A ban stays.";
  const logOut = () => call("POST userids/{}/logout", { name });
  const clear = () => call("DELETE userids/{}/logout", { name });
  const toggle = () => call("PATCH userids/{}", { name, body: { disabled: !disabled } });
  const erase = () => call("DELETE userids/{}", { name });
  const details = () =>
    box("stack", ...warnings(status), can("read") && unknownUserid(name), endingGroups(name, "GET userids/{}/groups"));
  return box(
    "actions",
    confirmed("Log out", `Log ${name} out?`, `${loss} Passwords and new tokens still log in.`, logOut, details),
    logged_out_at !== null && confirmed("Clear logout", `Clear the logout of ${name}?`, admitted, clear),
    disabled
      ? button("Lift ban", () => dialog(`Lift the ban of ${name}?`, [hint(stays)], "Lift ban", toggle))
      : confirmed("Ban", `Ban ${name}?`, `${loss} All its logins are refused.`, toggle, details),
    confirmed("Erase", `Erase ${name}?`, `${loss} ${erased}`, erase, details),
  );
}
