// Makes the images that the site would pull from a registry, from the programs of Debian and conda-forge.
// Each has its programs in /image, and the entry point or the command of the official image.

const fs = require("node:fs");
const { dirname } = require("node:path");
const { run } = require("./programs.js");

const { CIQADAMQ_BIN, CIQADAMQ_SITE_PROGRAMS: PROGRAMS, CHECKOUT, RIG } = process.env;
const ROOTS = "/etc/ssl/certs/ca-certificates.crt";
const BASE = "localhost/base";
const STAGE = `${RIG}/stage`;

const debian = (name) => `${PROGRAMS}/debian/usr/bin/${name}`;

const OFFICIAL = {
  caddy: {
    files: { "/image/caddy": `${PROGRAMS}/caddy/bin/caddy` },
    config: ["--cmd=caddy run --config /etc/caddy/Caddyfile --adapter caddyfile", "--env=XDG_CONFIG_HOME=/config"],
  },
  "prom/prometheus": {
    files: { "/image/prometheus": debian("prometheus") },
    config: ['--entrypoint=["/image/prometheus"]'],
  },
  "prom/alertmanager": {
    files: {
      "/image/alertmanager": debian("prometheus-alertmanager"),
      "/image/amtool": debian("amtool"),
      // Debian's build reads its templates from here.
      "/usr/share/prometheus": `${PROGRAMS}/debian/usr/share/prometheus`,
    },
    config: ['--entrypoint=["/image/alertmanager"]'],
  },
  "prom/blackbox-exporter": {
    files: { "/image/blackbox_exporter": debian("prometheus-blackbox-exporter") },
    config: ['--entrypoint=["/image/blackbox_exporter"]'],
  },
};

/** The options of `buildah bud`. The binary under test replaces the stage that would compile one, as in a release. */
const BUILD_OPTIONS = {
  "deploy/Dockerfile": [`--build-context=build=${STAGE}`, `--build-arg=RUNTIME_IMAGE=${BASE}`],
  "examples/chat-http/Dockerfile": [`--build-arg=NODE_IMAGE=${BASE}`, `--build-arg=PYTHON_IMAGE=${BASE}`],
};

function make(name, base, { files, config }) {
  const container = run("buildah", "from", "--pull-never", base);
  for (const [target, source] of Object.entries(files)) run("buildah", "add", "--quiet", container, source, target);
  run("buildah", "config", ...config, container);
  run("buildah", "commit", "--quiet", "--rm", "--format=docker", container, name);
}

function makeImages() {
  const [, broker] = fs.readFileSync(`${CHECKOUT}/deploy/Dockerfile`, "utf8").match(/^ENTRYPOINT \["(.*)"\]/m);
  const path = `/image:/opt/node/bin:${dirname(broker)}:/bin`;
  // pip and npm may reach their registries through a proxy whose authority only this machine trusts.
  const variables = [`PATH=${path}`, `PIP_CERT=${ROOTS}`, `NODE_EXTRA_CA_CERTS=${ROOTS}`];
  make(BASE, "scratch", { files: { "/": `${PROGRAMS}/base` }, config: variables.map((text) => `--env=${text}`) });
  for (const [name, image] of Object.entries(OFFICIAL)) make(`localhost/${name}`, BASE, image);

  run("install", "-D", CIQADAMQ_BIN, `${STAGE}/image${broker}`);
  run("install", "-D", "-m644", `${CHECKOUT}/deploy/ciqadamq.toml`, `${STAGE}/image/etc/ciqadamq/ciqadamq.toml`);
  fs.mkdirSync(`${STAGE}/data`);
}

/** The name under which Buildah has an image. The programs' versions are not those of the tags. */
const localName = (image) => `localhost/${image.split(":")[0]}`;

module.exports = { BUILD_OPTIONS, ROOTS, debian, localName, makeImages };
