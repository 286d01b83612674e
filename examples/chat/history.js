// Stands in for a database: a file with one text in each line, to which all copies of the backend append.

const fs = require("node:fs");

/** @typedef {{ id: string, from: string, at: number }} Text */

/**
 * @param {string} file
 * @param {Text} text
 * @param {string[]} userids The users who may read the text.
 */
function addText(file, text, userids) {
  // A single write keeps the lines of two copies apart.
  fs.appendFileSync(file, `${JSON.stringify({ text, userids })}\n`);
}

/**
 * Returns a user's texts, newest first. A retry has added its text again, so only the first line of each counts.
 * @param {string} file
 * @param {string} userid
 */
async function readTexts(file, userid) {
  const content = await fs.promises.readFile(file, { encoding: "utf8", flag: "a+" });
  /** @type {Map<string, Text & { position: number }>} */
  const texts = new Map();
  for (const [position, line] of content.split("\n").slice(0, -1).entries()) {
    const { text, userids } = JSON.parse(line);
    const key = `${text.from}:${text.id}`;
    if (userids.includes(userid) && !texts.has(key)) texts.set(key, { ...text, position });
  }
  return [...texts.values()].reverse();
}

module.exports = { addText, readTexts };
