// A site that an operator has set up by the page's commands.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const tls = require("node:tls");
const { blocks } = require("./manual.js");
const { SITE_NAME, Server, createInternet } = require("./network.js");
const { NAMES, Outside } = require("./outside.js");
const { until } = require("./programs.js");

const TLS_PORTS = [443, 8084, 8883];
const ENTER = "cd /srv/chat";

class Site {
  /** Everything but the start. The site's first certificate will last for `certificateSecs`. */
  async write(certificateSecs) {
    createInternet(NAMES);
    this.outside = await Outside.start(certificateSecs);
    this.outside.authority = this.outside.brief;
    await this.writeOn("old.example.com");
  }

  /** Follows the page on a new server, which gets the site's name. */
  async writeOn(name) {
    const former = this.server;
    this.server = await Server.create(name);
    await this.server.takeName(former);
    const [init] = blocks("Write the site");
    assert.ok(init.endsWith(`${ENTER}\n`));
    console.log(await this.server.shell(init));
    const [destination] = blocks("Choose where alerts go", "yaml");
    await this.shell(`cat >> config/alertmanager/alertmanager.yml <<'END'\n${destination}END`);
  }

  /** Runs a script in the site's directory. */
  shell(script) {
    return this.server.shell(`${ENTER}\n${script}`);
  }

  /** Runs the page's commands below a heading. */
  follow(heading, variables = "") {
    console.log(new Date(), heading);
    return this.shell(`${variables}\n${blocks(heading).join("")}`);
  }

  /** Lets the next certificate last for 90 days. The second Pebble does not know the account that the first has made. */
  useUsualAuthority() {
    this.outside.authority = this.outside.usual;
    return this.shell("rm -r data/caddy/acme");
  }

  /** Replaces a text that the file must have. */
  edit(file, old, replacement) {
    return this.shell(`grep -q '${old}' ${file}\nsed -i 's/${old}/${replacement}/' ${file}`);
  }

  status() {
    return this.shell("docker compose exec broker ciqadamq status 2>&1 || true");
  }

  /** Waits until Prometheus reaches all five targets, each probe succeeds, and no alert is pending. */
  async waitHealthy() {
    const since = Date.now() / 1000;
    const successes = `(up == 1 and timestamp(up) > ${since}) unless probe_success == 0`;
    await until(
      async () => (await this.query(successes)).length === 5 && (await this.query("ALERTS")).length === 0,
      2000,
    );
    assert.equal(await this.status(), "no problems");
  }

  /** The values of a query to Prometheus, on the port that the server has for it. */
  async query(expression) {
    const url = `http://127.0.0.1:9090/api/v1/query?query=${encodeURIComponent(expression)}`;
    const body = await this.server.shell(`curl --silent '${url}' || true`);
    return body.startsWith("{") ? JSON.parse(body).data.result.map(({ value }) => Number(value[1])) : [];
  }

  /** The end of the certificate on each public port, in milliseconds. It fails unless each is valid. */
  certificateEnds() {
    const read = async (port) => {
      const socket = tls.connect({ host: SITE_NAME, servername: SITE_NAME, port, ca: this.outside.roots });
      await once(socket, "secureConnect");
      const end = Date.parse(socket.getPeerCertificate().valid_to);
      socket.end();
      return end;
    };
    return Promise.all(TLS_PORTS.map(read));
  }
}

/** Runs a story. The process then ends, and with it the namespaces and all that runs in them. */
async function tell(story) {
  const site = new Site();
  try {
    await story(site);
    process.exit(0);
  } catch (error) {
    console.error(site.server?.logs(), "\nalerts:", site.outside?.alerts, "\n", error);
    process.exit(1);
  }
}

module.exports = { tell };
