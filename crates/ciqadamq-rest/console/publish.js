// Publishes a test message.

import { call, canWrite } from "./api.js";
import { box, card, h, heading, hint, notice } from "./dom.js";
import { checkbox, form, input, select } from "./forms.js";

/** @type {Page} */
export function publish(params) {
  const fields = [
    hint("Real subscribers receive this message. The ACL does not apply."),
    input("Topic", "topic", params.topic, { required: true }),
    h("label", {}, "Payload", h("textarea", { name: "payload", rows: 6, spellcheck: false })),
    box("actions", select("QoS", "qos", ["0", "1", "2"], "1"), select("Encoding", "encoding", ["utf8", "base64"])),
    checkbox("Retain: replaces the retained message", "retain"),
  ];
  return [
    heading("Publish"),
    card("Message", canWrite() ? form(fields, "Publish", send) : hint("The read-only token cannot publish.")),
  ];
}

/** @param {Values} values */
async function send(values) {
  if (values.retain && !values.payload) {
    throw new Error("An empty payload would delete the retained message. Use the Retained page for that.");
  }
  const { topic = "", payload = "" } = values;
  const encoding = values.encoding === "base64" ? "base64" : "utf8";
  const { unmatched } = await call("POST publish", {
    body: { topic, payload, encoding, qos: Number(values.qos), retain: "retain" in values },
  });
  return unmatched.length
    ? notice("Published, but no subscription matches this topic.", "warning")
    : notice("Published to the matching subscriptions.", "good");
}
