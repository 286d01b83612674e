// Elements that all pages use. Strings only ever become text nodes.

import { queryString } from "./api.js";

const NARROW_COLUMNS_MAX = 3;

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @param {Child[]} children
 */
export function h(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  fill(element, children);
  Object.assign(element, properties);
  return element;
}

/** @type {(element: Element, children: Child[]) => void} */
export const fill = (element, children) => element.replaceChildren(...children.flatMap((child) => child || []));

/** @type {(className: string, ...children: Child[]) => HTMLElement} */
export const box = (className, ...children) => h("div", { className }, ...children);

/** @type {(page: string, params?: Values) => string} */
export const href = (page, params = {}) => `#${page}${queryString(params)}`;

/** @type {(page: string, params?: Values) => void} */
export const go = (page, params) => location.assign(href(page, params));

/** @type {(text: Child, page: string, params?: Values) => HTMLElement} */
export const link = (text, page, params) => h("a", { href: href(page, params) }, text);

/** @type {(text: string, onclick: () => void, className?: string) => HTMLButtonElement} */
export const button = (text, onclick, className = "") => h("button", { type: "button", onclick, className }, text);

/** @type {(title: string, ...actions: Child[]) => HTMLElement} */
export const heading = (title, ...actions) => h("header", {}, h("h1", { tabIndex: -1 }, title), ...actions);

/** @type {(title: string, ...children: Child[]) => HTMLElement} */
export const card = (title, ...children) => h("section", { ariaLabel: title }, h("h2", {}, title), ...children);

/** @type {(text: string, tone?: "good" | "warning" | "bad" | "") => HTMLElement} */
export const badge = (text, tone = "") => h("span", { className: `badge ${tone}` }, text);

/** @type {(text: string, tone: "good" | "bad" | "warning") => HTMLElement} */
export const notice = (text, tone) => h("p", { className: `notice ${tone}` }, text);

/** @param {unknown} error */
export const failure = (error) => notice(error instanceof Error ? error.message : String(error), "bad");

/** @param {string} text */
export const hint = (text) => h("p", { className: "hint" }, text);

/** @param {string} text A name or topic. Its background shows stray spaces. */
export const code = (text) => h("code", {}, text);

/** @param {number} value */
export const number = (value) => value.toLocaleString(undefined, { maximumFractionDigits: value < 10 ? 1 : 0 });

/** @param {number} count */
export function bytes(count) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(1, count)) / 10), units.length - 1);
  return `${number(count / 1024 ** power)} ${units[power]}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  const [unit, size] = Object.entries({ days: 86_400, h: 3600, min: 60 }).find(([, size]) => seconds >= 2 * size) ?? [
    "s",
    1,
  ];
  return `${Math.floor(seconds / size)} ${unit}`;
}

/** @param {number} millis */
export const time = (millis) => new Date(millis).toLocaleString();

/** @param {number[]} nodes */
export const missingNodes = (nodes) =>
  nodes.map((id) => notice(`Node ${id} does not respond. Its data is missing from this page.`, "bad"));

/** @param {Record<string, Child>} values */
export const facts = (values) =>
  h("dl", {}, ...Object.entries(values).map(([name, value]) => box("", h("dt", {}, name), h("dd", {}, value))));

/**
 * @template Row
 * @param {Row[]} rows
 * @param {string} empty Shown if there are no rows.
 * @param {Record<string, (row: Row) => Child>} columns
 */
export function table(rows, empty, columns) {
  if (!rows.length) return hint(empty);
  const head = h("tr", {}, ...Object.keys(columns).map((name) => h("th", { scope: "col" }, name)));
  const cells = (/** @type {Row} */ row) =>
    Object.entries(columns).map(([name, content]) => {
      const cell = h("td", {}, content(row));
      cell.dataset.label = name;
      return cell;
    });
  const body = rows.map((row) => h("tr", {}, ...cells(row)));
  // On a narrow screen, the style sheet shows each row of a wide table as a list of labelled values.
  const className = Object.keys(columns).length > NARROW_COLUMNS_MAX ? "wide" : "";
  return h("table", { className }, h("thead", {}, head), h("tbody", {}, ...body));
}
