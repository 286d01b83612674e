// The services that the site calls: a certificate authority under the names of Let's Encrypt, and the alerts' receiver.
//
// Two instances of Pebble are the authority, because each has a fixed lifetime for its certificates.

const { spawn } = require("node:child_process");
const { X509Certificate, createHash } = require("node:crypto");
const { once } = require("node:events");
const fs = require("node:fs");
const https = require("node:https");
const { json, text } = require("node:stream/consumers");
const { debian } = require("./images.js");
const { OWN_ADDRESS } = require("./network.js");
const { run, until } = require("./programs.js");

const { RIG } = process.env;
const RECEIVER = "alerts.example.com";
// Caddy repeats a failed order with the second name first.
const NAMES = ["acme-v02.api.letsencrypt.org", "acme-staging-v02.api.letsencrypt.org", RECEIVER];
const [CERTIFICATE, KEY] = [`${RIG}/outside.pem`, `${RIG}/outside.key`];
const LONG_SECS = 90 * 24 * 3600;

/** A request to Pebble, which has the same certificate as this process. */
const toPebble = (port, path) => ({ port, path, servername: RECEIVER, ca: fs.readFileSync(CERTIFICATE) });

async function download(port, path) {
  const [response] = await once(https.get(toPebble(port, path)), "response");
  return text(response);
}

async function startPebble(port, certificateValidityPeriod) {
  const addresses = { listenAddress: `localhost:${port}`, managementListenAddress: `localhost:${port + 1}` };
  const settings = { certificate: CERTIFICATE, privateKey: KEY, httpPort: 80, tlsPort: 443, certificateValidityPeriod };
  const file = `${RIG}/pebble-${port}.json`;
  fs.writeFileSync(file, JSON.stringify({ pebble: { ...addresses, ...settings } }));
  const env = { PEBBLE_VA_NOSLEEP: "1", PEBBLE_WFE_NONCEREJECT: "0" };
  spawn(debian("pebble"), ["-config", file], { env, stdio: "ignore" });
  const root = await until(() => download(port + 1, "/roots/0").catch(() => {}));
  return { port, root, intermediate: await download(port + 1, "/intermediates/0") };
}

class Outside {
  /** The labels of each alert that has fired. */
  alerts = [];
  /** The Pebble that takes the orders. Without one, the authority is down. */
  authority;

  /** `this.brief` issues certificates for `briefSecs`, and `this.usual` for 90 days. */
  static async start(briefSecs) {
    const outside = new Outside();
    const names = `subjectAltName=${NAMES.map((name) => `DNS:${name}`)}`;
    const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -batch -subj /CN=outside -addext";
    run("sh", "-c", `openssl ${request} ${names} -keyout "${KEY}" -out "${CERTIFICATE}" 2>&1`);
    outside.brief = await startPebble(14000, briefSecs);
    outside.usual = await startPebble(14002, LONG_SECS);
    const identity = { cert: fs.readFileSync(CERTIFICATE), key: fs.readFileSync(KEY) };
    outside.roots = identity.cert + outside.brief.root + outside.usual.root;
    fs.writeFileSync(`${RIG}/roots.pem`, outside.roots);
    const server = https.createServer(identity, (request, response) => outside.serve(request, response));
    await once(server.listen(443, OWN_ADDRESS), "listening");
    return outside;
  }

  async serve(request, response) {
    const { headers, method, url } = request;
    if (headers.host === RECEIVER) {
      const { alerts } = await json(request);
      this.alerts.push(...alerts.filter(({ status }) => status === "firing").map(({ labels }) => labels));
      response.end();
    } else if (this.authority) {
      const options = { ...toPebble(this.authority.port, url === "/directory" ? "/dir" : url), headers, method };
      const forward = (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers));
      request.pipe(https.request(options, forward));
    } else {
      response.writeHead(503).end();
    }
  }

  /** The option that makes Chromium trust both authorities. */
  chromiumOption() {
    const hashes = [this.brief, this.usual].map(({ intermediate }) => {
      const key = new X509Certificate(intermediate).publicKey.export({ type: "spki", format: "der" });
      return createHash("sha256").update(key).digest("base64");
    });
    return `--ignore-certificate-errors-spki-list=${hashes}`;
  }
}

module.exports = { NAMES, Outside };
