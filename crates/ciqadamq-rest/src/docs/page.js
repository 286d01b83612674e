// biome-ignore lint/suspicious/noRedundantUseStrict: the page embeds this file as a classic script
"use strict";
// Text from the server only ever becomes text nodes, so nothing in it can become markup.

/**
 * @typedef {object} Schema
 * @property {string} [$ref]
 * @property {string | string[]} [type]
 * @property {string} [description]
 * @property {unknown[]} [enum]
 * @property {Schema[]} [oneOf]
 * @property {Schema[]} [anyOf]
 * @property {Schema[]} [allOf]
 * @property {Record<string, Schema>} [properties]
 * @property {string[]} [required]
 * @property {Schema} [items]
 */

/**
 * @typedef {object} Operation
 * @property {string} [summary]
 * @property {string} [description]
 * @property {string[]} [tags]
 * @property {{name: string, in: string, description?: string}[]} [parameters]
 * @property {{content?: Record<string, {schema?: Schema}>, description?: string}} [requestBody]
 * @property {object} [responses]
 */

/**
 * @typedef {object} OpenApi
 * @property {{version: string}} info
 * @property {Record<string, Record<string, Operation>>} paths
 * @property {{schemas?: Record<string, Schema>}} [components]
 */

const LIMITS = ["minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems"];

let token = "";
/** @type {Record<string, Schema>} */
let schemas = {};

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} props
 * @param {(Node | string)[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
function make(tag, props, ...children) {
  const node = Object.assign(document.createElement(tag), props);
  node.append(...children);
  return node;
}

/** @param {string} text Backticks enclose code. */
function prose(text) {
  return make("span", {}, ...text.split("`").map((part, index) => (index % 2 ? make("code", {}, part) : part)));
}

/** @param {string} id */
function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element "${id}"`);
  return element;
}

/**
 * @param {Schema | undefined} schema
 * @returns {Schema}
 */
function resolve(schema) {
  return schema?.$ref ? resolve(schemas[schema.$ref.replace("#/components/schemas/", "")]) : (schema ?? {});
}

/**
 * A body to start from: required fields, with values of the right type.
 * @param {Schema | undefined} reference
 * @returns {unknown}
 */
function example(reference) {
  const schema = resolve(reference);
  const variants = schema.oneOf || schema.anyOf || schema.allOf;
  if (variants) return example(variants.find((variant) => variant.type !== "null") || variants[0]);
  if (schema.enum) return schema.enum[0];
  const type = Array.isArray(schema.type) ? schema.type[0] : schema.type;
  if (type === "object") {
    const properties = schema.properties ?? {};
    const required = schema.required?.length ? schema.required : Object.keys(properties);
    return Object.fromEntries(required.map((name) => [name, example(properties[name])]));
  }
  if (type === "array") return [example(schema.items)];
  if (type === "boolean") return false;
  if (type === "integer" || type === "number") return 0;
  return "";
}

/**
 * @param {"th" | "td"} tag
 * @param {(Node | string)[]} cells
 */
function row(tag, ...cells) {
  return make("tr", {}, ...cells.map((cell) => make(tag, {}, cell)));
}

/**
 * A schema as nested tables of fields.
 * @param {Schema | undefined} reference
 * @returns {HTMLElement}
 */
function describe(reference) {
  const schema = resolve(reference);
  const variants = schema.oneOf || schema.anyOf || schema.allOf;
  if (variants) {
    const separator = schema.allOf ? "" : "or";
    return make("div", {}, ...variants.flatMap((variant) => [separator, describe(variant)]).slice(1));
  }
  if (schema.properties) {
    const rows = Object.entries(schema.properties).flatMap(([name, field]) => {
      const required = schema.required?.includes(name) ? "yes" : "no";
      const meaning = [field, resolve(field)].find((part) => part.description)?.description;
      /** @param {Node | string} type */
      const own = (type) => row("td", make("code", {}, name), required, type, prose(meaning ?? ""));
      const details = describe(field);
      if (!details.querySelector("tr")) return [own(details)];
      // A nested table gets a row of its own, because each level would otherwise need three more columns.
      return [own("see below"), make("tr", {}, make("td", { colSpan: 4, className: "nested" }, details))];
    });
    return make("table", {}, row("th", "field", "required", "type", "meaning"), ...rows);
  }
  const type = schema.enum ? schema.enum.map((value) => JSON.stringify(value)) : [schema.type ?? []].flat();
  const keywords = new Map(Object.entries(schema));
  const limits = LIMITS.filter((name) => keywords.has(name)).map((name) => `, ${name} ${keywords.get(name)}`);
  return make("div", {}, type.join(" or "), ...limits, ...(schema.items ? [describe(schema.items)] : []));
}

/** @param {Operation["requestBody"]} body */
function requestSchemas({ content = {}, description = "" } = {}) {
  return Object.entries(content).map(([type, { schema }]) =>
    make("section", { className: "schema" }, make("h3", {}, `Request body (${type})`), description, describe(schema)),
  );
}

/**
 * @param {string} method
 * @param {string} path
 * @param {string} [body]
 */
function call(method, path, body) {
  /** @type {Record<string, string>} */
  const headers = { Authorization: `Bearer ${token}` };
  if (body !== undefined) headers["Content-Type"] = "application/json";
  return fetch(path, { method, headers, body, credentials: "omit", cache: "no-store" });
}

/**
 * Indents JSON, and returns any other text as it is.
 * @param {string} text
 */
function indented(text) {
  try {
    return JSON.stringify(JSON.parse(text), null, 2);
  } catch {
    return text;
  }
}

/**
 * @param {string} path
 * @param {string} method
 * @param {Operation} described
 */
function operation(path, method, described) {
  const inputs = (described.parameters || []).map((parameter) => {
    const input = make("input", { required: parameter.in === "path" });
    const hint = make("span", { className: "hint" }, " ", prose(parameter.description || ""));
    const label = make("label", {}, `${parameter.name} (${parameter.in}) `, input, hint);
    return { parameter, input, label };
  });
  const content = described.requestBody?.content?.["application/json"];
  const body =
    content && make("textarea", { value: JSON.stringify(example(content.schema), null, 2), spellcheck: false });
  const answer = make("pre", { hidden: true });
  const fields = [...inputs.map(({ label }) => label), ...(body ? [body] : [])];
  const form = make("form", {}, ...fields, make("button", {}, "Send"), answer);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    let target = path;
    const query = new URLSearchParams();
    for (const { parameter, input } of inputs) {
      if (parameter.in === "path") {
        target = target.replace(`{${parameter.name}}`, encodeURIComponent(input.value));
      } else if (input.value !== "") {
        query.set(parameter.name, input.value);
      }
    }
    if (query.size) target += `?${query}`;
    answer.hidden = false;
    answer.textContent = "...";
    try {
      const response = await call(method.toUpperCase(), target, body?.value);
      answer.textContent = `${response.status} ${response.statusText}\n\n${indented(await response.text())}`;
    } catch (error) {
      answer.textContent = String(error);
    }
  });
  const verb = make("span", { className: "method" }, method.toUpperCase());
  const summary = make("summary", {}, verb, make("code", {}, path), " ", described.summary || "");
  const description = make("p", {}, prose(described.description || ""));
  return make("details", {}, summary, description, ...requestSchemas(described.requestBody), form);
}

/** @param {OpenApi} doc */
function show(doc) {
  schemas = doc.components?.schemas ?? {};
  /** @type {Map<string, HTMLElement[]>} */
  const groups = new Map();
  for (const [path, item] of Object.entries(doc.paths)) {
    for (const [method, described] of Object.entries(item)) {
      if (!described.responses) continue;
      const tag = described.tags?.[0] ?? "other";
      groups.set(tag, [...(groups.get(tag) ?? []), operation(path, method, described)]);
    }
  }
  const main = byId("operations");
  main.replaceChildren();
  for (const [tag, operations] of groups) main.append(make("h2", {}, tag === "acl" ? "ACL" : tag), ...operations);
}

byId("open").addEventListener("submit", async (event) => {
  event.preventDefault();
  const state = byId("state");
  token = /** @type {HTMLInputElement} */ (byId("token")).value.trim();
  state.textContent = "...";
  try {
    const response = await call("GET", "/api/v1/openapi.json");
    const answer = await response.json();
    if (!response.ok) throw new Error(answer.error);
    state.textContent = `version ${answer.info.version}`;
    show(answer);
  } catch (error) {
    state.textContent = error instanceof Error ? error.message : String(error);
  }
});
