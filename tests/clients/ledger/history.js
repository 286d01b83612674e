// Reads a user's texts from `GET /history` of examples/chat-http.

const http = require("node:http");
const https = require("node:https");
const { json } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");

/** Yields the texts of each page, newest first. */
async function* historyPages({ historyUrl, username, password }) {
  const options = { auth: `${username}:${password}` };
  let query = "";
  for (;;) {
    const { texts, next } = await getJson(historyUrl + query, options);
    yield texts;
    if (next === null) return;
    query = `?before=${next}`;
  }
}

/** A busy backend says when to ask for the same page again. */
async function getJson(url, options) {
  const { get } = url.startsWith("https:") ? https : http;
  const response = await new Promise((resolve, reject) => get(url, options, resolve).on("error", reject));
  if (response.statusCode === 200) return json(response);
  response.resume();
  const waitSecs = response.headers["retry-after"];
  if (waitSecs === undefined) throw new Error(`the history's status is ${response.statusCode}`);
  await sleep(Number(waitSecs) * 1000);
  return getJson(url, options);
}

module.exports = { historyPages };
