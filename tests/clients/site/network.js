// A closed network with servers on it. This process has the namespace that stands for the internet.

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const { ip, run, runLong } = require("./programs.js");

const { RIG } = process.env;
const SITE_NAME = "chat.example.com";
const PUBLIC_ADDRESS = "203.0.113.10";
const OWN_ADDRESS = "203.0.113.1";

/** Gives `names` to this process. No other name resolves, and no route leaves the network. */
function createInternet(names) {
  ip("link set lo up");
  ip("link add internet type bridge");
  ip(`address add ${OWN_ADDRESS}/24 dev internet`);
  ip("link set internet up");
  const lines = ["127.0.0.1 localhost", `${PUBLIC_ADDRESS} ${SITE_NAME}`, `${OWN_ADDRESS} ${names.join(" ")}`];
  fs.writeFileSync(`${RIG}/hosts`, `${lines.join("\n")}\n`);
  fs.writeFileSync(`${RIG}/resolv.conf`, "");
  for (const file of ["hosts", "resolv.conf"]) run("mount", "--bind", `${RIG}/${file}`, `/etc/${file}`);
}

/** Creates the substitutes for `docker` and `ssh`. */
function installCommands() {
  fs.mkdirSync(`${RIG}/bin`);
  fs.mkdirSync(`${RIG}/empty`);
  const install = (name, line) => fs.writeFileSync(`${RIG}/bin/${name}`, `#!/bin/sh\n${line}\n`, { mode: 0o755 });
  install("docker", `exec "${process.execPath}" "${__dirname}/docker.js" "$@"`);
  install("ssh", `host=$(echo "$1" | cut -d@ -f2) && shift && exec "${RIG}/$host/shell" "$*"`);
}

/** A machine with its own network and its own disk at /srv. */
class Server {
  static count = 0;

  static async create(name) {
    const server = new Server();
    const number = ++Server.count;
    server.dir = `${RIG}/${name}`;
    fs.mkdirSync(`${server.dir}/running`, { recursive: true });
    fs.copyFileSync(`${RIG}/hosts`, `${server.dir}/hosts`);
    const holder = spawn("unshare", ["--net", "--mount", "sh", "-c", "echo && exec sleep infinity"]);
    await once(holder.stdout, "data");
    const enter = `nsenter --target=${holder.pid} --net --mount bash -eu -c "$1"`;
    fs.writeFileSync(`${server.dir}/shell`, `#!/bin/sh\nSERVER="${server.dir}" exec ${enter}\n`, { mode: 0o755 });
    ip(`link add server${number} type veth peer name eth0 netns ${holder.pid}`);
    ip(`link set server${number} master internet up`);
    await server.shell(`
      mount -t tmpfs -o size=20G disk /srv
      mount -t tmpfs run /run
      ip link add bridge type bridge
      ip address add 172.18.0.1/24 dev bridge
      ip address add 203.0.113.${20 + number}/24 dev eth0
      for device in lo eth0 bridge; do ip link set $device up; done
      echo 1 | tee /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv4/conf/all/route_localnet
      iptables -w -t nat -A POSTROUTING -s 172.18.0.0/24,127.0.0.1 ! -o lo -j MASQUERADE`);
    return server;
  }

  /** Runs a script as root, and returns its output. It stops at the first command that fails. */
  shell(script) {
    return runLong(`${this.dir}/shell`, [script]);
  }

  /** Moves the site's address here, which has the effect of a new DNS record. */
  async takeName(former) {
    await former?.shell(`ip address delete ${PUBLIC_ADDRESS}/32 dev eth0`);
    await this.shell(`ip address add ${PUBLIC_ADDRESS}/32 dev eth0`);
    ip("neighbour flush all");
  }

  log(service) {
    return fs.readFileSync(`${this.dir}/${service}.log`, "utf8");
  }

  /** The last lines of each service's log. */
  logs() {
    const files = fs.readdirSync(this.dir).filter((name) => name.endsWith(".log"));
    return files.map((name) => `--- ${name}\n${run("tail", "-n25", `${this.dir}/${name}`)}`).join("\n");
  }
}

module.exports = { OWN_ADDRESS, PUBLIC_ADDRESS, SITE_NAME, Server, createInternet, installCommands };
