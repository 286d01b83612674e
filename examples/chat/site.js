// The web site. A real one authenticates its visitor, and returns only that person's login and contacts.

const { once } = require("node:events");
const fs = require("node:fs/promises");
const http = require("node:http");
const path = require("node:path");

const FILES = new Map([
  ["/", ["text/html", path.join(__dirname, "web/index.html")]],
  ["/page.js", ["text/javascript", path.join(__dirname, "web/page.js")]],
  ["/history.js", ["text/javascript", path.join(__dirname, "web/history.js")]],
  ["/receive.js", ["text/javascript", path.join(__dirname, "web/receive.js")]],
  ["/style.css", ["text/css", path.join(__dirname, "web/style.css")]],
  ["/mqtt.js", ["text/javascript", require.resolve("mqtt/dist/mqtt.min")]],
]);

/**
 * Returns the site's URL.
 * @param {number} port
 * @param {string} brokerUrl The broker's WebSocket listener.
 * @param {import("./backend.js").Backend} backend
 */
async function startSite(port, brokerUrl, backend) {
  /** @param {string} target */
  async function content(target) {
    const { pathname, searchParams } = new URL(target, "http://localhost");
    const json = (/** @type {unknown} */ value) => ({ type: "application/json", body: JSON.stringify(value) });
    if (pathname === "/devices") return json({ brokerUrls: [brokerUrl], devices: backend.devices });
    if (pathname === "/presence") return json(await backend.presence(searchParams.getAll("userid")));
    const file = FILES.get(pathname);
    return file && { type: file[0], body: await fs.readFile(file[1]) };
  }

  const server = http.createServer(async (request, response) => {
    try {
      const found = await content(request.url ?? "/");
      if (found) response.writeHead(200, { "Content-Type": `${found.type}; charset=utf-8` }).end(found.body);
      else response.writeHead(404).end();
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

module.exports = { startSite };
