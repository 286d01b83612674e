// Chromium, and a site without TLS that serves files and passes its WebSockets to the broker.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const { chromium } = require("playwright-core");
const { Network } = require("./network.js");
const { WAIT_MS, cleanups, setup } = require("./support.js");

/** Unlike localhost, this host is no secure context. */
const HOST = "chat.test";
const TYPES = { html: "text/html", js: "text/javascript" };

/** @param {(path: string) => string | undefined} fileOf */
async function startSite(fileOf) {
  const network = new Network(setup.ws);
  const server = http.createServer(({ url }, response) => {
    const file = fileOf(url);
    if (!file || !fs.existsSync(file)) {
      response.writeHead(404).end();
      return;
    }
    const headers = { "content-type": TYPES[file.split(".").pop()], "content-security-policy": "default-src 'self'" };
    response.writeHead(200, headers).end(fs.readFileSync(file));
  });
  server.on("upgrade", ({ url, headers }, socket) => {
    const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
    network.relay(socket, `GET ${url} HTTP/1.1\r\n${lines.join("")}\r\n`);
  });
  cleanups.push(() => server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { host: `${HOST}:${server.address().port}`, network };
}

/** Each start uses the same profile. Playwright turns the sandbox off unless it is asked for it. */
async function startBrowser() {
  const browser = await chromium.launchPersistentContext(`${setup.dir}/chromium`, {
    executablePath: setup.chromium,
    chromiumSandbox: process.getuid() !== 0,
    args: [`--host-resolver-rules=MAP ${HOST} 127.0.0.1, MAP * ~NOTFOUND`, "--no-proxy-server"],
  });
  browser.setDefaultTimeout(WAIT_MS);
  browser.on("weberror", (failure) => assert.fail(failure.error()));
  cleanups.push(() => browser.close());
  return browser;
}

async function killBrowser(browser) {
  const session = await browser.browser().newBrowserCDPSession();
  const { processInfo } = await session.send("SystemInfo.getProcessInfo");
  const closed = once(browser, "close");
  // Playwright gives the browser a process group of its own.
  process.kill(-processInfo.find(({ type }) => type === "browser").id, "SIGKILL");
  await closed;
}

module.exports = { killBrowser, startBrowser, startSite };
