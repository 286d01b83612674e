// Regions that follow the broker, with their loading and error states.

import { box, failure, fill, h, hint, link } from "./dom.js";

const INTERVAL_MS = 2000;
export const PAGE_SIZE = "50";

/**
 * Polls until `signal` fires. After a failure the last content stays, dimmed.
 * @template Data
 * @param {AbortSignal} signal
 * @param {() => Promise<Data>} load
 * @param {(data: Data) => Child[]} render
 */
export function live(signal, load, render) {
  const problem = h("div", { role: "alert" });
  const content = box("stack", hint("Loading…"));
  let shown = "";

  async function refresh() {
    try {
      const data = await load();
      if (JSON.stringify(data) !== shown && !(shown && isInUse(content))) {
        replaceKeepingFocus(content, render(data));
        shown = JSON.stringify(data);
      }
      fill(problem, []);
    } catch (error) {
      // A screen reader announces each change.
      if (problem.textContent !== failure(error).textContent) fill(problem, [failure(error)]);
      if (!shown) fill(content, []);
    }
    content.classList.toggle("stale", problem.hasChildNodes());
  }

  async function poll() {
    if (signal.aborted) return;
    if (!document.hidden || !shown) await refresh();
    setTimeout(poll, INTERVAL_MS);
  }

  addEventListener("brokerchange", refresh, { signal });
  poll();
  return box("stack", problem, content);
}

/** @type {(page: string, params: Values, next?: string, parameter?: string) => HTMLElement} */
export const pager = (page, params, next, parameter = "after") =>
  box(
    "actions",
    params[parameter] && link("First page", page, { ...params, [parameter]: "" }),
    next && link("Next page", page, { ...params, [parameter]: next }),
  );

/** @param {HTMLElement} region Replacing it would lose a click or a text selection. */
function isInUse(region) {
  const selection = getSelection();
  return region.matches(":active") || (selection?.type === "Range" && region.contains(selection.anchorNode));
}

/**
 * @param {HTMLElement} region
 * @param {Child[]} children
 */
function replaceKeepingFocus(region, children) {
  const focused = region.querySelector(":focus");
  fill(region, children);
  const successor = [...region.querySelectorAll("a, button")].find((control) => control.isEqualNode(focused));
  if (successor instanceof HTMLElement) successor.focus({ preventScroll: true });
}
