// Asks the ACL about one action.

import { call } from "./api.js";
import { box, card, code, facts, heading, notice } from "./dom.js";
import { form, input, select } from "./forms.js";

/** @type {Page} */
export function acl(params) {
  const fields = [
    input("Username", "username", params.username, { required: true }),
    select("Action", "action", ["subscribe", "publish"], params.action),
    input("Topic or filter", "topic", params.topic, { required: true }),
    input("Client id (optional)", "clientid", params.clientid),
  ];
  return [heading("ACL check"), card("Request", form(fields, "Check", check))];
}

/** @param {Values} values */
async function check({ username = "", action, topic = "", clientid }) {
  /** @type {Schemas["AccessQuestion"]} */
  const body = { username, action: action === "publish" ? "publish" : "subscribe", topic, clientid };
  const { allowed, reason, rule, permitted } = await call("POST acl/check", { body });
  return box(
    "stack",
    notice(`${allowed ? "Allowed" : "Denied"}: ${reason} (${rule})`, allowed ? "good" : "bad"),
    permitted && allowedTopics(permitted),
  );
}

/** @param {Schemas["Permitted"]} permitted */
export function allowedTopics({ syntax, publish, subscribe }) {
  const list = (/** @type {string[]} */ entries) =>
    entries.length ? box("actions topics", ...entries.map(code)) : "nothing";
  const suffix = syntax === "regex" ? " (RabbitMQ regex)" : "";
  return facts({ [`May subscribe within${suffix}`]: list(subscribe), [`May publish to${suffix}`]: list(publish) });
}
