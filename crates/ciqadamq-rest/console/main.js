// Sign-in and navigation. The URL's fragment names the page and its parameters.

import { acl } from "./acl.js";
import { amqpQueue, amqpQueues } from "./amqp.js";
import { can, canWrite, isSignedIn, scopes, signIn, signOut } from "./api.js";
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
import { stuckDevices } from "./stuck.js";
import { person, userids } from "./userids.js";
import { user, users } from "./users.js";

/** @type {[path: string, page: Page][]} */
const PAGES = [
  ["overview", overview],
  ["users", users],
  ["users/show", user],
  ["userids", userids],
  ["userids/show", person],
  ["sessions", sessions],
  ["sessions/show", session],
  ["stuck", stuckDevices],
  ["groups", groups],
  ["groups/show", group],
  ["queues", amqpQueues],
  ["queues/show", amqpQueue],
  ["exchanges", amqpExchanges],
  ["exchanges/show", amqpExchange],
  ["store", store],
  ["acl", acl],
  ["publish", publish],
  ["retained", retained],
  ["retained/show", retainedMessage],
  ["delayed", delayed],
  ["cluster", cluster],
];

/**
 * The groups of the menu, with the label of each page. The first has no heading.
 * @type {[title: string, labels: Record<string, string>][]}
 */
const MENU = [
  ["", { overview: "Overview" }],
  ["Clients", { sessions: "Sessions", stuck: "Stuck devices" }],
  ["Access", { users: "Built-in users", userids: "Bans and logouts", acl: "ACL check" }],
  ["Queues", { groups: "Shared groups", queues: "AMQP queues", exchanges: "AMQP exchanges" }],
  ["Messages", { publish: "Publish", retained: "Retained messages", delayed: "Delayed messages" }],
  ["Broker", { store: "Store usage", cluster: "Cluster and plugins" }],
];

/**
 * The scopes of which a page needs one. Any other page needs `read`.
 * @type {Record<string, string[]>}
 */
const PAGE_SCOPES = {
  users: ["read", "users"],
  "users/show": ["read", "users"],
  userids: ["read", "users"],
  "userids/show": ["read", "users"],
  publish: ["publish"],
  "retained/show": ["admin"],
};

const scopesOf = (/** @type {string} */ path) => PAGE_SCOPES[path] ?? ["read"];
const mayOpen = (/** @type {string} */ path) => scopesOf(path).some(can);

let visit = new AbortController();

function show(signOutReason = "") {
  visit.abort();
  visit = new AbortController();
  if (isSignedIn()) showPage();
  else showSignIn(signOutReason);
}

function showPage() {
  const home = PAGES.find(([path]) => mayOpen(path))?.[0] ?? "overview";
  const [path = "", query] = (location.hash.slice(1) || home).split("?");
  const known = PAGES.find(([known]) => known === path)?.[1];
  const page = known && !mayOpen(path) ? () => missingScope(path) : known;
  const content = page?.(Object.fromEntries(new URLSearchParams(query)), visit.signal) ?? [heading("No such page")];
  fill(document.body, [menu(path), h("main", { className: "stack" }, ...content)]);
  const title = document.querySelector("h1");
  document.title = `${title?.textContent} · ciqadamq`;
  title?.focus();
}

/** @param {string} path */
function missingScope(path) {
  const text = `This page needs a token with the scope ${scopesOf(path).join(" or ")}.`;
  return [heading("Missing scope"), notice(text, "warning")];
}

/** @param {string} reason */
function showSignIn(reason) {
  const fields = [
    reason && notice(reason, "warning"),
    input("API token", "token", "", { type: "password", required: true }),
    hint("Use the management, read-only or a named token. By default, the management token is in data/api-token."),
  ];
  const login = form(fields, "Sign in", ({ token = "" }) => signIn(token.trim()).then(() => show()));
  fill(document.body, [h("main", { className: "stack sign-in" }, brand(), card("Sign in", login))]);
  document.title = "Sign in · ciqadamq";
  login.querySelector("input")?.focus();
}

/** @param {string} current */
function menu(current) {
  // The style sheet shows this button only on a narrow screen, where the open menu would push the page out of view.
  const toggle = button("Menu", () => setOpen(toggle.ariaExpanded !== "true"), "menu-toggle");
  const setOpen = (/** @type {boolean} */ isOpen) => toggle.setAttribute("aria-expanded", String(isOpen));
  setOpen(false);
  const account = box(
    "actions",
    button("Sign out", () => signOut()),
    !canWrite() && badge(scopes().join() === "read" ? "read-only" : scopes().join(", ")),
  );
  const footer = box("menu-group", h("a", { href: "/docs" }, "API reference"), account);
  const menuGroups = MENU.map(([title, labels]) => menuGroup(title, labels, current));
  return h("nav", {}, brand(), toggle, box("menu", ...menuGroups, footer));
}

/**
 * Leaves out the pages that the token cannot open, and the whole group if none remains.
 * @param {string} title
 * @param {Record<string, string>} labels
 * @param {string} current
 */
function menuGroup(title, labels, current) {
  const links = Object.entries(labels)
    .filter(([path]) => mayOpen(path))
    .map(([path, label]) => h("a", { href: href(path), ariaCurrent: current.startsWith(path) ? "page" : null }, label));
  const properties = { className: "menu-group", role: "group", ariaLabel: title || null };
  return links.length > 0 && h("div", properties, title && h("h2", { className: "menu-title" }, title), ...links);
}

function brand() {
  return box("brand", h("img", { src: "/console/icon.svg", alt: "", width: 28, height: 28 }), "ciqadamq");
}

addEventListener("hashchange", () => show());
addEventListener("signout", (event) => show(event instanceof CustomEvent ? event.detail : ""));
show();
