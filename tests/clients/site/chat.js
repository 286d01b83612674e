// Two browsers chat while the operator follows the page, from an empty server through a move to a recovery.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { chromium } = require("playwright-core");
const { Visitor } = require("../accounts/visitor.js");
const { effortBefore } = require("./manual.js");
const { SITE_NAME, Server } = require("./network.js");
const { WAIT_MS, run, until } = require("./programs.js");
const { tell } = require("./site.js");

const URL = `https://${SITE_NAME}/`;
const FIRST_CERTIFICATE_SECS = 120;
const DAY_MS = 86_400_000;

/** Ann writes to Bob once a second. */
class Chat {
  sent = [];
  ticks = 0;
  /** Ann's page reloads its history if the broker has lost her session. */
  reloads = 0;
  connections = 0;

  async start(site) {
    const args = [site.outside.chromiumOption(), "--disable-background-networking", "--no-proxy-server"];
    const browser = await chromium.launch({ executablePath: run("sh", "-c", "command -v chromium"), args });
    for (const name of ["ann", "bob"]) {
      this[name] = await Visitor.open(browser, URL);
      this[name].page.setDefaultTimeout(WAIT_MS);
      await this[name].signUp(name, `the password of ${name}`);
    }
    this.writing = this.write();
    await this.arrives();
    this.ann.page.on("request", (request) => request.url().includes("/history") && this.reloads++);
    for (const { page } of [this.ann, this.bob]) page.on("websocket", () => this.connections++);
  }

  async write() {
    while (!this.isStopped) {
      const text = `text ${this.sent.length}`;
      await this.ann.send("bob", text);
      this.sent.push(text);
      await sleep(1000);
    }
  }

  async stop() {
    this.isStopped = true;
    await this.writing;
    await this.ann.seeTick("bob", this.sent.at(-1));
  }

  /**
   * Waits until Bob has a text that Ann has yet to write, and each earlier one once and in order.
   * Each must have its tick, which a text lacks if Bob has it only from the backend's history.
   */
  async arrives() {
    const number = this.sent.length + 1;
    for (; this.ticks <= number; this.ticks++) await this.ann.seeTick("bob", `text ${this.ticks}`);
    assert.deepEqual((await this.bob.texts("ann")).slice(0, number), this.sent.slice(0, number));
  }
}

async function renew(site, chat) {
  await site.useUsualAuthority();
  await until(async () => (await site.certificateEnds()).every((end) => end > Date.now() + DAY_MS));
  await chat.arrives();
  // The first certificate did expire soon. From here on, the site is healthy.
  await site.waitHealthy();
  const isOfCertificate = ({ alertname, reason }) => /certificate/i.test(alertname + reason);
  assert.deepEqual(
    site.outside.alerts.splice(0).filter((alert) => !isOfCertificate(alert) && alert.alertname !== "Test"),
    [],
  );
}

async function rotate(site, chat) {
  const old = await site.shell("cat secrets/backend/api-token");
  const request = `curl -s -o /dev/null -w '%{http_code}' --oauth2-bearer ${old} http://127.0.0.1:8090/api/v1/users`;
  assert.equal(await site.shell(request), "200");
  const logged = site.server.log("backend");
  await site.follow("Rotate the backend's token");
  await until(async () => (await site.shell(request)) === "401", 5000);
  await chat.arrives();
  assert.doesNotMatch(site.server.log("backend").slice(logged.length), /failed|refused/);
}

async function move(site, chat) {
  // Only the broker has the texts that it acknowledges from now on.
  await site.shell("docker compose stop backend");
  const metrics = 'curl -s --oauth2-bearer "$(cat secrets/api-token)" http://127.0.0.1:8090/metrics';
  await until(async () => (await site.shell(metrics)).match(/backend_queue_messages.*chatsync.* (\d+)/)[1] >= 3);
  const [old, next] = [site.server, await Server.create("new.example.com")];
  await site.shell("echo '{services: {probe: {volumes: [db:/db]}}, volumes: {db: {}}}' > compose.override.yaml");
  assert.match(
    await site.shell("./move.sh root@new.example.com 2>&1 || true"),
    /lack these volumes.* db\n.*still runs/,
  );
  await site.shell("rm compose.override.yaml");
  await site.follow("Move to another server");
  await assert.rejects(site.shell("docker compose up -d 2>/dev/null"));
  await next.takeName(old);
  site.server = next;
  await chat.arrives();
}

async function restore(site, chat) {
  const store = "data/broker/store";
  const before = await site.shell(`stat -c %i ${store}`);
  await assert.rejects(site.shell("head -c -1 backups/daily-* > cut.backup\n./restore.sh cut.backup"));
  assert.equal(await site.shell(`stat -c %i ${store}`), before);
  await chat.arrives();

  // This attempt ends when it has started an empty broker, and the operator takes the page's way back.
  await site.shell("sed '/restore --wait/,$d' restore.sh > half.sh\nsh half.sh backups/daily-*");
  await until(() => site.shell("ls data/broker").then((names) => names.includes("store")));
  await site.shell("docker compose stop broker\nmv data/broker/store interim\nmv data/broker/old.* data/broker/store");
  await site.shell("docker compose up -d --wait broker");
  await chat.arrives();

  // A real restore drops the texts that are on their way.
  await chat.stop();

  // After the next one, the operator repeats the script.
  await site.shell("docker compose exec -T broker ciqadamq backup - > whole.backup\nsh half.sh whole.backup");
  await until(() => site.shell("ls data/broker").then((names) => names.includes("store")));
  const [, named] = (await site.shell("./restore.sh whole.backup")).match(/before the restore is in (\S+)\./);
  assert.equal(await site.shell(`stat -c %i ${named}\nrm -r ${named}`), before);

  const restored = await site.shell(`stat -c %i ${store}`);
  assert.match(await site.follow("Rehearse a restore"), /restored: 2 users/);
  assert.equal(await site.shell("stat -c %i data/broker/old.*"), restored);
}

/** The copies of the backups reach a third server, and the browsers go on without signing in again. */
async function recover(site, chat) {
  await site.shell("rm backups/daily-* backups/backend/daily-*\ndocker compose restart backup backend");
  const saved = "ls backups/daily-* backups/backend/daily-* 2>/dev/null || true";
  const days = await until(async () => (await site.shell(saved)).match(/daily-(.*)\.db\n.*daily-\1\.backup/));
  await site.shell(`cp -r backups ${process.env.RIG}/copies\ndocker compose kill broker backend\ndocker compose down`);

  await site.writeOn("third.example.com");
  await site.shell(`cp -r ${process.env.RIG}/copies /srv/backups`);
  await site.follow("Recover from a lost server", `DAY=${days[1]}`);
  await chat.ann.send("bob", "after the recovery");
  await chat.ann.seeTick("bob", "after the recovery");
  await chat.bob.page.reload();
  for (const text of chat.sent) await chat.bob.seeText("ann", text);
  await site.waitHealthy();
}

tell(async (site) => {
  const { commands, lines } = effortBefore("Send a text");
  assert.ok(commands <= 10 && lines <= 10, `${commands} commands, and ${lines} lines`);

  await site.write(FIRST_CERTIFICATE_SECS);
  await site.edit("config/caddy/Caddyfile", "admin off", "admin off\\n\\trenew_interval 2s");
  assert.match(await site.follow("Start it"), /no problems/);
  await site.shell("docker compose exec broker ciqadamq check-config --production");
  const chat = new Chat();
  await chat.start(site);
  assert.equal(await chat.ann.page.evaluate(() => fetch("/events", { method: "POST" }).then((r) => r.status)), 404);
  await site.follow("Test the alerts");
  await until(() => site.outside.alerts.some(({ alertname }) => alertname === "Test"));

  await Promise.all([renew(site, chat), rotate(site, chat)]);
  assert.equal(chat.connections, 0);

  await site.shell("docker compose restart broker backend caddy");
  await chat.arrives();
  await site.waitHealthy();
  assert.deepEqual(site.outside.alerts, []);

  await move(site, chat);
  assert.equal(chat.reloads, 0);
  await site.waitHealthy();

  await restore(site, chat);
  await site.waitHealthy();
  await chat.bob.send("ann", "after the restore");
  await chat.bob.seeTick("ann", "after the restore");

  await recover(site, chat);

  // A slow move is an outage, but Prometheus must not keep the values from before it.
  assert.ok(!site.outside.alerts.some(({ reason }) => reason === "running"));
  assert.deepEqual([...chat.ann.problems, ...chat.bob.problems], []);
  console.log(`${chat.sent.length} texts`);
});
