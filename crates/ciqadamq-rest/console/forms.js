// Forms, their fields, and dialogs.

import { box, button, failure, fill, go, h } from "./dom.js";

/** @typedef {(values: Values) => Promise<unknown>} Submit The form shows a returned element or a thrown error. */

/** @type {(label: string, name: string, value?: string, properties?: Partial<HTMLInputElement>) => HTMLElement} */
export const input = (label, name, value = "", properties = {}) =>
  h("label", {}, label, h("input", { name, value, autocomplete: "off", spellcheck: false, ...properties }));

/** @type {(label: string, name: string, checked?: boolean) => HTMLElement} */
export const checkbox = (label, name, checked = false) =>
  h("label", { className: "check" }, h("input", { type: "checkbox", name, checked }), label);

/** @type {(label: string, name: string, choices: string[], value?: string) => HTMLElement} */
export const select = (label, name, choices, value) =>
  h(
    "label",
    {},
    label,
    h("select", { name }, ...choices.map((choice) => h("option", { selected: choice === value }, choice))),
  );

/**
 * @param {Child[]} fields
 * @param {string} action The label of the submit button.
 * @param {Submit} submit
 * @param {Child} [cancel]
 */
export function form(fields, action, submit, cancel) {
  const result = h("div", { role: "status" });
  // A disabled button would lose the keyboard focus.
  const send = h("button", { className: "primary" }, action);
  const element = h("form", {}, ...fields, box("actions", cancel, send), result);
  element.onsubmit = async (event) => {
    event.preventDefault();
    if (send.ariaDisabled) return;
    send.ariaDisabled = "true";
    fill(result, []);
    const values = Object.fromEntries([...new FormData(element)].map(([name, value]) => [name, String(value)]));
    const outcome = await submit(values).catch(failure);
    fill(result, [outcome instanceof Node && outcome]);
    // Below a long form, a warning would go unseen.
    if (outcome instanceof Node) result.scrollIntoView({ block: "nearest" });
    send.ariaDisabled = null;
  };
  return element;
}

/**
 * A search whose values are the page's parameters, so that it can be bookmarked.
 * @param {string} page
 * @param {Values} params
 * @param {Record<string, string>} labels By parameter name.
 * @param {Child[]} others Further fields.
 */
export function search(page, params, labels, ...others) {
  const fields = Object.entries(labels).map(([name, label]) => input(label, name, params[name]));
  return h(
    "search",
    {},
    form([...fields, ...others], "Search", async (values) => go(page, values)),
  );
}

/**
 * Opens a modal form, which closes when `submit` succeeds.
 * @param {string} title
 * @param {Child[]} fields
 * @param {string} action
 * @param {Submit} submit
 */
export function dialog(title, fields, action, submit) {
  const element = h("dialog", { ariaLabel: title }, h("h2", {}, title));
  const close = () => element.close();
  element.onclose = () => element.remove();
  element.append(form(fields, action, (values) => submit(values).then(close), button("Cancel", close)));
  document.body.append(element);
  element.showModal();
  return element;
}

/**
 * A button that asks before it acts. The focus starts on Cancel.
 * @param {string} action
 * @param {string} question
 * @param {string} consequence
 * @param {Submit} submit
 * @param {() => Child} [details] Builds further consequences when the question opens.
 */
export function confirmed(action, question, consequence, submit, details) {
  const ask = () => dialog(question, [h("p", {}, consequence), details?.()], action, submit).classList.add("danger");
  return button(action, ask, "danger");
}
