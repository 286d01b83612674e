// The list of users, and one user with its devices.

import { call, can, canWrite, orMissing } from "./api.js";
import {
  badge,
  box,
  button,
  card,
  code,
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
import { checkbox, confirmed, dialog, input, search } from "./forms.js";
import { endingGroups } from "./groups.js";
import { live, PAGE_SIZE, pager } from "./live.js";
import { sessionList } from "./sessions.js";
import { tracer } from "./trace.js";
import { presenceAndStore, useridLink } from "./userids.js";

/** @type {Page} */
export const users = (params, signal) => [
  heading("Built-in users", can("users") && button("New user", create, "primary")),
  search("users", params, { prefix: "Username starts with", userid: "User id" }),
  card(
    "Results",
    live(
      signal,
      () => call("GET users", { query: { ...params, limit: PAGE_SIZE } }),
      ({ users, next }) => [
        table(users, "No users found.", {
          Username: ({ username }) => link(username, "users/show", { username }),
          "User id": ({ userid }) => useridLink(userid),
          Role: role,
          State: state,
        }),
        pager("users", params, next),
      ],
    ),
  ),
];

/** @type {Page} */
export const user = ({ username = "", after }, signal) => [
  heading(username),
  card(
    "Account",
    live(signal, () => loadAccount(username), account),
  ),
  ...(can("read") ? activity(username, after, signal) : [hint("Presence, devices and logins need the scope read.")]),
];

/** @type {(username: string, after: string | undefined, signal: AbortSignal) => Child[]} */
const activity = (username, after, signal) => [
  ...presenceAndStore(async () => (await findUser(username)).userid, signal),
  card("Devices", sessionList("users/show", { username, after }, signal)),
  card(
    "Failed logins",
    live(signal, () => call("GET users/{}/failed-logins", { name: username }), failedLogins),
  ),
  tracer({ username }, signal),
];

/**
 * Finds a built-in user. The broker knows an external user only by its sessions.
 * @param {string} username
 */
async function findUser(username) {
  const user = await call("GET users/{}", { name: username }).catch(orMissing);
  if (user) return { userid: user.userid, user };
  if (!can("read")) throw new Error("There is no such user. Finding an external one needs the scope read.");
  const { sessions } = await call("GET sessions", { query: { username, limit: PAGE_SIZE } });
  const userid = sessions.find((session) => session.userid)?.userid;
  if (!userid) throw new Error("There is no such user, and no external user with this name has a session.");
  return { userid, user };
}

/** @param {string} username */
async function loadAccount(username) {
  const { userid, user } = await findUser(username);
  return { userid, user, isBanned: (await call("GET userids/{}", { name: userid })).disabled };
}

/** @param {Awaited<ReturnType<typeof loadAccount>>} loaded */
const account = ({ userid, user, isBanned }) => [
  isBanned && notice("This user id is banned, so all its logins are refused.", "bad"),
  facts({
    "User id": useridLink(userid),
    Role: user ? role(user) : "external user",
    ...(user && { State: state(user) }),
  }),
  !user &&
    hint(
      "This user logs in through a plugin or an identity provider. Follow its user id to log it out, ban or erase it.",
    ),
  user?.permissions && permissions(user.permissions),
  user && can("users") && actions(user),
];

/** @param {Schemas["UserView"]} user */
const role = (user) => (user.superuser ? "superuser" : user.admin ? "admin" : "user");

/** @param {Schemas["UserView"]} user */
function state({ disabled, banned }) {
  const obstacles = [disabled && "disabled", banned && "banned"].filter(Boolean);
  return obstacles.length ? badge(obstacles.join(", "), "bad") : badge("enabled", "good");
}

/** @param {Schemas["ImportedPermissions"]} imported */
function permissions({ vhost, configure, write, read, topic_write, topic_read, unrestricted }) {
  const regex = (/** @type {string | null} */ text) => (text ? code(text) : "nothing");
  const topics = (/** @type {string | null} */ text) => (text === null && unrestricted ? "everything" : regex(text));
  return box(
    "stack",
    hint("This user was imported from RabbitMQ. These regexes replace the configured ACL."),
    facts({
      "Topic read": topics(topic_read),
      "Topic write": topics(topic_write),
      Configure: regex(configure),
      Write: regex(write),
      Read: regex(read),
      "Virtual host": code(vhost),
    }),
  );
}

/** @param {Schemas["FailedLoginList"]} response */
const failedLogins = ({ failed_logins, unreachable_nodes }) => [
  ...missingNodes(unreachable_nodes),
  table(failed_logins, "None recorded.", {
    Time: ({ at }) => time(at),
    "Client id": ({ clientid }) => code(clientid),
    Address: ({ address }) => address,
    Reason: ({ reason }) => reason,
    Count: ({ count }) => number(count),
  }),
];

/** @param {Schemas["UserView"]} user */
function actions(user) {
  const name = user.username;
  const loss = "Its devices are disconnected, and their sessions and queued messages are deleted.";
  const toggle = () => change(user, { disabled: !user.disabled });
  const remove = () => call("DELETE users/{}", { name }).then(() => go("users"));
  const groups = () => endingGroups(name);
  return box(
    "actions",
    button("Edit", () => edit(user)),
    user.disabled
      ? button("Enable", () => dialog(`Enable ${name}?`, [], "Enable", toggle))
      : confirmed("Disable", `Disable ${name}?`, loss, toggle, groups),
    confirmed("Delete", `Delete ${name}?`, `${loss} So are its retained messages.`, remove, groups),
  );
}

/** @param {Schemas["UserView"]} [user] */
const fields = (user) => [
  input("User id", "userid", user?.userid, { required: true }),
  input(user ? "New password (optional)" : "Password", "password", "", {
    type: "password",
    autocomplete: "new-password",
    required: !user,
  }),
  canWrite() && checkbox("Admin: may subscribe to the admin prefixes", "admin", user?.admin),
  canWrite() && checkbox("Superuser: the ACL does not apply", "superuser", user?.superuser),
];

/** @param {Values} values */
const record = (values) => ({
  userid: values.userid ?? "",
  password: values.password || undefined,
  admin: "admin" in values,
  superuser: "superuser" in values,
});

function create() {
  dialog("New user", [input("Username", "username", "", { required: true }), ...fields()], "Create", async (values) => {
    const { username = "", password = "" } = values;
    await call("POST users", { body: { ...record(values), username, password } });
    go("users/show", { username });
  });
}

/** @param {Schemas["UserView"]} user */
function edit(user) {
  const warning = hint(
    "Changing the password or user id, or removing a role, deletes the user's sessions. " +
      "A backend whose session holds users' messages keeps its sessions at a new password; disable it to end them.",
  );
  const keep = checkbox("Keep the sessions and queues when only the password changes", "keep");
  const content = [...fields(user), warning, endingGroups(user.username), keep];
  dialog(`Edit ${user.username}`, content, "Save", async ({ keep, ...values }) => {
    // Sending unchanged fields could undo another operator's change.
    const changes = Object.entries(record(values)).filter(([key, value]) => value !== Reflect.get(user, key));
    const option = keep && values.password ? { keep_sessions: true } : {};
    if (changes.length) await change(user, { ...Object.fromEntries(changes), ...option });
  });
}

/**
 * @param {Schemas["UserView"]} user
 * @param {Schemas["ChangeUser"]} body
 */
async function change(user, body) {
  await call("PATCH users/{}", { name: user.username, body });
}
