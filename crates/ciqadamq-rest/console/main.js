// Sign-in and navigation. The URL's fragment names the page and its parameters.

import { acl } from "./acl.js";
import { amqpQueue, amqpQueues } from "./amqp.js";
import { canWrite, isSignedIn, signIn, signOut } from "./api.js";
import { cluster } from "./cluster.js";
import { delayed } from "./delayed.js";
import { badge, box, button, card, fill, h, heading, hint, href, notice } from "./dom.js";
import { amqpExchange, amqpExchanges } from "./exchanges.js";
import { form, input } from "./forms.js";
import { group, groups } from "./groups.js";
import { overview } from "./overview.js";
import { publish } from "./publish.js";
import { retained, retainedMessage } from "./retained.js";
import { session, sessions } from "./sessions.js";
import { store } from "./store.js";
import { user, users } from "./users.js";

/** @type {[path: string, page: Page, menuLabel?: string][]} */
const PAGES = [
  ["overview", overview, "Overview"],
  ["users", users, "Users"],
  ["users/show", user],
  ["sessions", sessions, "Sessions"],
  ["sessions/show", session],
  ["groups", groups, "Shared groups"],
  ["groups/show", group],
  ["queues", amqpQueues, "AMQP queues"],
  ["queues/show", amqpQueue],
  ["exchanges", amqpExchanges, "AMQP exchanges"],
  ["exchanges/show", amqpExchange],
  ["store", store, "Store"],
  ["acl", acl, "ACL check"],
  ["publish", publish, "Publish"],
  ["retained", retained, "Retained"],
  ["retained/show", retainedMessage],
  ["delayed", delayed, "Delayed"],
  ["cluster", cluster, "Cluster"],
];

let visit = new AbortController();

function show(signOutReason = "") {
  visit.abort();
  visit = new AbortController();
  if (isSignedIn()) showPage();
  else showSignIn(signOutReason);
}

function showPage() {
  const [path = "", query] = (location.hash.slice(1) || "overview").split("?");
  const page = PAGES.find(([known]) => known === path)?.[1];
  const content = page?.(Object.fromEntries(new URLSearchParams(query)), visit.signal) ?? [heading("No such page")];
  fill(document.body, [menu(path), h("main", { className: "stack" }, ...content)]);
  const title = document.querySelector("h1");
  document.title = `${title?.textContent} · ciqadamq`;
  title?.focus();
}

/** @param {string} reason */
function showSignIn(reason) {
  const fields = [
    reason && notice(reason, "warning"),
    input("API token", "token", "", { type: "password", required: true }),
    hint(
      "Use the management token or the read-only token. By default, the management token is in the file data/api-token.",
    ),
  ];
  const login = form(fields, "Sign in", ({ token = "" }) => signIn(token.trim()).then(() => show()));
  fill(document.body, [h("main", { className: "stack sign-in" }, brand(), card("Sign in", login))]);
  document.title = "Sign in · ciqadamq";
  login.querySelector("input")?.focus();
}

/** @param {string} current */
function menu(current) {
  const links = PAGES.map(
    ([path, , label]) =>
      label && h("a", { href: href(path), ariaCurrent: current.startsWith(path) ? "page" : null }, label),
  );
  const reference = h("a", { href: "/docs" }, "API reference");
  return h(
    "nav",
    {},
    brand(),
    ...links,
    reference,
    box(
      "actions",
      button("Sign out", () => signOut()),
      !canWrite() && badge("read-only"),
    ),
  );
}

function brand() {
  return box("brand", h("img", { src: "/console/icon.svg", alt: "", width: 28, height: 28 }), "ciqadamq");
}

addEventListener("hashchange", () => show());
addEventListener("signout", (event) => show(event instanceof CustomEvent ? event.detail : ""));
show();
