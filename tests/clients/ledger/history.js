// Reads a user's texts from `GET /history` of examples/chat-http.

const http = require("node:http");
const https = require("node:https");
const { json } = require("node:stream/consumers");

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

async function getJson(url, options) {
  const { get } = url.startsWith("https:") ? https : http;
  const response = await new Promise((resolve, reject) => get(url, options, resolve).on("error", reject));
  if (response.statusCode !== 200) {
    response.resume();
    throw new Error(`the history's status is ${response.statusCode}`);
  }
  return json(response);
}

module.exports = { historyPages };
