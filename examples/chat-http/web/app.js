// Signs the visitor in, and runs their device. The modules that are not in this directory are in `examples/chat/web`.

import { fetchHistory } from "./api.js";
import { call, hasStatus } from "./backend.js";
import { Conversations } from "./conversations.js";
import { element, onSubmit, showProblem } from "./forms.js";
import { decode, refusal } from "./messages.js";
import { Store } from "./store.js";

/** @typedef {import("./backend.js").Login} Login */
/** @typedef {import("./store.js").Text} Text */

/** @type {typeof import("ciqadamq-client")} */
const ciqadamq = Reflect.get(globalThis, "ciqadamq");
/** The key in `localStorage`. All tabs of a browser are one device. */
const LOGIN = "login";
/** The names of a device's databases end in its username. */
const DATABASE = /^(texts|outbox)-[0-9a-f]{24}$/;

async function showEntrance() {
  onSubmit(element("entrance"), async (fields) => {
    const body = { name: fields.person.trim(), password: fields.password };
    const login = await call("POST", "sign-up" in fields ? "account" : "device", { body });
    localStorage.setItem(LOGIN, JSON.stringify(login));
    location.reload();
  });
  element("entrance").hidden = false;
  // A tab that still runs would create a deleted database again, so each tab deletes them after it has left the chat.
  for (const { name = "" } of await indexedDB.databases()) {
    if (DATABASE.test(name)) indexedDB.deleteDatabase(name);
  }
}

/** @param {Login} login */
async function showChat(login) {
  const { userid, username } = login;
  const { name, brokerUrls } = await call("GET", "account", { login });
  const store = await Store.open(username);
  const conversations = new Conversations(login, (to, text) => client.send(`chatsync/${userid}`, { to, text }));
  const client = ciqadamq.connect({
    urls: brokerUrls,
    userid,
    filters: [`chat/${userid}/#`],
    storage: ciqadamq.indexedDbStorage(`outbox-${username}`),
    async credentials({ refused }) {
      if (refused) await renewLogin().catch(leaveIfSignedOut);
      return login;
    },
    decode,
    async onMessage(message) {
      if (message.kind === "change") await save([message.change]);
    },
    async onGap({ signal }) {
      for await (const texts of fetchHistory(login, signal)) {
        signal.throwIfAborted();
        await save(texts);
      }
    },
    async onStatus({ id, body, status, error }) {
      const { to, text } = /** @type {Partial<Text>} */ (body);
      const change = { from: userid, id, to, text, isPending: status === "pending" };
      await save([error ? { ...change, ...refusal(error.message) } : change]);
    },
    onState(state) {
      element("state").textContent = state;
    },
  });

  /** @param {Text[]} changes */
  async function save(changes) {
    await conversations.show(await store.merge(changes));
  }

  /** The broker also refuses a user who has moved to another cell. The outbox outlasts the reload. */
  async function renewLogin() {
    await call("PUT", "device", { login });
    const account = await call("GET", "account", { login });
    if (String(account.brokerUrls) !== String(brokerUrls)) location.reload();
  }

  async function leave() {
    await client.close({ clear: true });
    forgetLogin();
  }

  /** @param {unknown} error */
  function leaveIfSignedOut(error) {
    if (hasStatus(error, 401)) void leave();
    throw error;
  }

  onSubmit(element("search"), ({ person }) => conversations.open(person.trim()));
  onSubmit(element("erasure"), ({ password }) =>
    call("DELETE", "account", { login, body: { name, password } }).then(leave, leaveIfSignedOut),
  );
  element("sign-out").onclick = () =>
    call("DELETE", "device", { login }).then(leave, leaveIfSignedOut).catch(showProblem);
  element("name").textContent = name;
  element("chat").hidden = false;
  await conversations.show(await store.read());
}

function forgetLogin() {
  localStorage.removeItem(LOGIN);
  location.reload();
}

// Another tab has signed in or out.
addEventListener("storage", () => location.reload());

/** @type {Login | null} */
const login = JSON.parse(localStorage.getItem(LOGIN) ?? "null");
if (login) showChat(login).catch((error) => (hasStatus(error, 401) ? forgetLogin() : showProblem(error)));
else await showEntrance();
