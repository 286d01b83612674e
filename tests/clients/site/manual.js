// The code blocks of docs/operating/one-server.md.

const assert = require("node:assert/strict");
const fs = require("node:fs");

const PAGE = fs.readFileSync(`${process.env.CHECKOUT}/docs/operating/one-server.md`, "utf8");

const blocksOf = (text, language) =>
  [...text.matchAll(/^```(\w+)\n(.*?)^```/gms)].filter((match) => match[1] === language).map((match) => match[2]);

/** The blocks below a heading. */
function blocks(heading, language = "sh") {
  const section = PAGE.split("\n## ").find((text) => text.startsWith(`${heading}\n`));
  const found = blocksOf(section ?? "", language);
  assert.ok(found.length > 0, `the page has no ${language} under "${heading}"`);
  return found;
}

/** The commands before a heading, also those that share a line, and the lines that the reader adds to files. */
function effortBefore(heading) {
  const text = PAGE.slice(0, PAGE.indexOf(`\n## ${heading}\n`));
  const count = (language, separator) => blocksOf(text, language).join("").split(separator).length - 1;
  return { commands: count("sh", /\n|&&|;|\|/), lines: count("yaml", "\n") };
}

module.exports = { blocks, effortBefore };
