// Each failure of the site must reach the receiver of Alertmanager, by the shipped rules and with their real waits.

const assert = require("node:assert/strict");
const { SITE_NAME } = require("./network.js");
const { until } = require("./programs.js");
const { tell } = require("./site.js");

const CERTIFICATE_SECS = 180;
const OLD_BACKUPS = [1, 2, 3, 4, 5, 6, 7, 8].map((day) => `daily-2020-01-0${day}.backup`);

const CRITICAL = { alertname: "CiqadamqCriticalProblem", severity: "critical" };
const WARNING = { alertname: "CiqadamqProblem", severity: "warning" };
const PROBE = { alertname: "CiqadamqProbeFailed", severity: "critical" };

tell(async (site) => {
  async function receives(labels) {
    const fits = (alert) => Object.entries(labels).every(([name, value]) => alert[name] === value);
    await until(() => site.outside.alerts.some(fits));
    console.log(new Date(), "received", labels);
  }

  await site.write(CERTIFICATE_SECS);
  await site.edit("config/broker/ciqadamq.toml", '"26h"', '"30s"');
  await site.shell(`cd backups\ntouch mine.backup ${OLD_BACKUPS.join(" ")}`);
  await site.follow("Start it");
  site.outside.authority = undefined;

  await until(async () => !(await site.shell("ls backups")).includes(OLD_BACKUPS[1]));
  const backups = (await site.shell("ls backups")).split("\n");
  assert.deepEqual(backups.toSpliced(7, 1), ["backend", ...OLD_BACKUPS.slice(2), "mine.backup"]);
  await site.shell(`docker compose exec -T broker ciqadamq restore --check - < backups/${backups[7]}`);
  await until(async () => (await site.query("probe_ssl_earliest_cert_expiry")).length === 3);

  console.log(new Date(), "the backend, the backups and the disk fail");
  await site.shell(`
    docker compose kill backend
    docker compose stop backup
    docker compose exec broker ciqadamq publish chatsync/u1 '{}' --qos 1
    mount -o remount,size=300M /srv`);
  await receives({ ...CRITICAL, kind: "bridge" });
  await receives({ ...PROBE, instance: `https://${SITE_NAME}/health` });
  await receives({ ...WARNING, reason: "disk-low" });
  await receives({ ...WARNING, kind: "old_backup" });
  await receives({ alertname: "BackendBackupFailed" });

  await receives({ alertname: "CiqadamqProbeCertificateExpired", instance: `${SITE_NAME}:8084` });
  await receives({ ...CRITICAL, reason: "certificate-expired" });
  assert.match(await site.status(), /certificate-expired/);

  await site.shell("docker compose stop broker");
  await receives({ alertname: "CiqadamqDown", severity: "critical" });

  // Prometheus writes to the same disk.
  await site.shell("cat /dev/zero > filler 2>/dev/null || true");
  await receives({ alertname: "SiteNotMonitored", severity: "critical" });
});
