// The web site. A real one authenticates its visitor, and returns only that person's login and contacts.

const { once } = require("node:events");
const fs = require("node:fs/promises");
const http = require("node:http");
const path = require("node:path");
const { readTexts } = require("./history.js");

/** `npm install` builds it. */
const CLIENT = path.join(__dirname, "../../clients/js/dist/ciqadamq-client.min.js");
const WEB = path.join(__dirname, "web");
const TYPES = new Map([
  [".html", "text/html"],
  [".js", "text/javascript"],
  [".css", "text/css"],
]);
/** A real site names its brokers in place of the two schemes. */
const POLICY = "default-src 'self'; connect-src 'self' ws: wss:";

/** @typedef {{ status: number, type?: string, body?: string | Buffer }} Response */

/**
 * Returns the site's URL.
 * @param {number} port
 * @param {string} brokerUrl The broker's WebSocket listener.
 * @param {import("./backend.js").Backend} backend
 * @param {string} historyFile
 */
async function startSite(port, brokerUrl, backend, historyFile) {
  const files = await listFiles();

  /**
   * @param {http.IncomingMessage} request
   * @returns {Promise<Response>}
   */
  async function respond({ url = "/", headers }) {
    const { pathname, searchParams } = new URL(url, "http://localhost");
    if (pathname === "/devices") return json({ brokerUrls: [brokerUrl], devices: backend.devices });
    if (pathname === "/presence") return json(await backend.presence(searchParams.getAll("userid")));
    if (pathname === "/history") {
      const login = backend.devices.find((device) => headers.authorization === authorizationOf(device));
      return login ? json({ texts: await readTexts(historyFile, login.userid), next: null }) : { status: 401 };
    }
    const file = files.get(pathname === "/" ? "index.html" : pathname.slice(1));
    return file ? { status: 200, type: TYPES.get(path.extname(file)), body: await fs.readFile(file) } : { status: 404 };
  }

  const server = http.createServer(async (request, response) => {
    try {
      const { status, type = "text/plain", body } = await respond(request);
      response.writeHead(status, { "Content-Type": `${type}; charset=utf-8`, "Content-Security-Policy": POLICY });
      response.end(body);
    } catch (error) {
      console.error(`site: ${error}`);
      response.writeHead(500).end();
    }
  });
  await once(server.listen(port, "127.0.0.1"), "listening").catch((error) => {
    throw new Error(`${error.message}; set PORT to a free port`);
  });
  return `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}/`;
}

/** The paths of the page's files, by their names. */
async function listFiles() {
  await fs.access(CLIENT).catch(() => {
    throw new Error(`the page needs ciqadamq-client; run: npm install --prefix ${__dirname}`);
  });
  const files = [CLIENT, ...(await fs.readdir(WEB)).map((name) => path.join(WEB, name))];
  return new Map(files.map((file) => [path.basename(file), file]));
}

/** @param {unknown} value */
function json(value) {
  return { status: 200, type: "application/json", body: JSON.stringify(value) };
}

/** @param {import("./broker.js").Login} login */
function authorizationOf({ username, password }) {
  return `Basic ${btoa(`${username}:${password}`)}`;
}

module.exports = { startSite };
