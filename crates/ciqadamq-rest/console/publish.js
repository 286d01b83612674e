// Publishes a test message.

import { call } from "./api.js";
import { box, card, h, heading, hint, notice } from "./dom.js";
import { checkbox, form, input, select } from "./forms.js";

/** @type {Page} */
export function publish(params) {
  const fields = [
    hint("Real subscribers receive this message. The ACL does not apply."),
    input("Topic", "topic", params.topic, { required: true }),
    input("Room", "userids", "", { placeholder: "optional: userids, separated by commas or spaces" }),
    hint("For a room, one level of the topic must be {userid}. Each member gets the message on its own topic."),
    h("label", {}, "Payload", h("textarea", { name: "payload", rows: 6, spellcheck: false })),
    box("actions", select("QoS", "qos", ["0", "1", "2"], "1"), select("Encoding", "encoding", ["utf8", "base64"])),
    checkbox("Retain: replaces the retained message", "retain"),
  ];
  return [heading("Publish"), card("Message", form(fields, "Publish", send))];
}

/** @param {Values} values */
async function send(values) {
  if (values.retain && !values.payload) {
    throw new Error("An empty payload would delete the retained message. Use the page Retained messages for that.");
  }
  const { topic = "", payload = "" } = values;
  const encoding = values.encoding === "base64" ? "base64" : "utf8";
  const userids = (values.userids ?? "").split(/[\s,]+/).filter(Boolean);
  const room = userids.length ? { userids } : {};
  const { unmatched, no_session = [] } = await call("POST publish", {
    body: { topic, payload, encoding, qos: Number(values.qos), retain: "retain" in values, ...room },
  });
  if (no_session.length) {
    const absent = no_session.map(({ userid }) => userid).join(", ");
    return notice(`Published, but these users have no subscription: ${absent}`, "warning");
  }
  return unmatched.length
    ? notice("Published, but no subscription matches this topic.", "warning")
    : notice("Published to the matching subscriptions.", "good");
}
