// The live trace of a client or user.

import { trace } from "./api.js";
import { badge, box, button, card, failure, fill, h, hint, table } from "./dom.js";

const LINES_MAX = 200;

/**
 * @param {Values} target
 * @param {AbortSignal} signal
 */
export function tracer(target, signal) {
  /** @type {AbortController | undefined} */
  let running;
  const toggle = button("Start trace", () => (running ? running.abort() : run()));
  const problem = h("div", { role: "alert" });
  const output = h("div", { className: "trace", tabIndex: 0 });
  signal.addEventListener("abort", () => running?.abort());

  async function run() {
    running = new AbortController();
    toggle.textContent = "Stop trace";
    fill(problem, []);
    /** @type {Schemas["TraceLine"][]} */
    let lines = [];
    try {
      for await (const batch of trace({ ...target, seconds: "300" }, running.signal)) {
        lines = [...batch.reverse(), ...lines].slice(0, LINES_MAX);
        if (batch.length) fill(output, [render(lines)]);
      }
    } catch (error) {
      if (!running.signal.aborted) fill(problem, [failure(error)]);
    }
    running = undefined;
    toggle.textContent = "Start trace";
  }

  const about = hint(`Runs for five minutes, and shows the last ${LINES_MAX} packets and ACL decisions, newest first.`);
  return card("Trace", box("actions", toggle, about), problem, output);
}

/** @param {Schemas["TraceLine"][]} lines */
const render = (lines) =>
  table(lines, "", {
    Time: ({ at }) => new Date(at).toLocaleTimeString(),
    Node: ({ node }) => String(node),
    "Client id": ({ clientid }) => clientid,
    Event: ({ kind }) => badge(kind, ["denied", "dropped", "warning"].includes(kind) ? "bad" : ""),
    Detail: ({ detail }) => detail,
  });
