// Mosquitto with a WebSocket listener, behind nginx with TLS.

const { spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const os = require("node:os");
const { cleanups, setup, until } = require("./support.js");

const listenerOn = (address) => `listener ${address.split(":").reverse().join(" ")}\nsocket_domain ipv4`;

function start(program, ...args) {
  const server = spawn(program, args, { stdio: ["ignore", "ignore", "inherit"] });
  const exited = once(server, "exit");
  cleanups.push(() => server.kill() && exited);
}

function accepts(address) {
  const [host, port] = address.split(":");
  return new Promise((resolve) => {
    const socket = net.connect(port, host, () => resolve(socket.destroy()));
    socket.on("error", () => resolve(false));
  });
}

/** Resolves when all of the `addresses` accept connections. */
async function startMosquitto({ mosquitto, nginx, addresses, chain, key }) {
  const { dir } = setup;
  fs.writeFileSync(
    `${dir}/mosquitto.conf`,
    `user ${os.userInfo().username}
allow_anonymous true
log_type error
${listenerOn(addresses.tcp)}
${listenerOn(addresses.ws)}
protocol websockets
`,
  );
  const temporaryPaths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((use) => `${use}_temp_path ${dir};`);
  fs.writeFileSync(
    `${dir}/nginx.conf`,
    `daemon off;
master_process off;
user root;
pid ${dir}/nginx.pid;
events {}
http {
  access_log off;
  ${temporaryPaths.join("\n  ")}
  server {
    listen ${addresses.wss} ssl;
    ssl_certificate ${chain};
    ssl_certificate_key ${key};
    location /mqtt {
      proxy_pass http://${addresses.ws};
      proxy_http_version 1.1;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection upgrade;
    }
  }
}
`,
  );
  start(mosquitto, "-c", `${dir}/mosquitto.conf`);
  start(nginx, "-e", "stderr", "-c", `${dir}/nginx.conf`);
  for (const address of Object.values(addresses)) await until(() => accepts(address));
}

module.exports = { startMosquitto };
