// A proxy between a device and the broker, which a story can disturb.

const { once } = require("node:events");
const net = require("node:net");
const { cleanups } = require("./support.js");

const PINGRESP = Buffer.from([0xd0, 0]);

class Network {
  connections = 0;
  pingResponses = 0;
  isDown = false;
  /** The broker's data is dropped until the next cut. */
  losesResponses = false;
  #sockets = new Set();
  #broker;

  /** @param {string} address of the broker's listener */
  constructor(address) {
    this.#broker = new URL(`tcp://${address}`);
    cleanups.push(() => this.cut());
  }

  /** Resolves to the address for the device. */
  async listen() {
    const server = net.createServer((socket) => this.relay(socket)).listen(0, "127.0.0.1");
    cleanups.push(() => server.close());
    await once(server, "listening");
    return `127.0.0.1:${server.address().port}`;
  }

  /** `start` is what a web server has already read from the device. */
  relay(device, start = "") {
    if (this.isDown) {
      device.destroy();
      return;
    }
    this.connections += 1;
    const broker = net.connect(this.#broker.port, this.#broker.hostname);
    this.#join(device, broker);
    this.#join(broker, device);
    broker.write(start);
    device.pipe(broker);
    broker.on("data", (data) => {
      if (data.subarray(-PINGRESP.length).equals(PINGRESP)) this.pingResponses += 1;
      if (!this.losesResponses) device.write(data);
    });
  }

  cut() {
    for (const socket of this.#sockets) socket.destroy();
    this.losesResponses = false;
  }

  #join(socket, other) {
    this.#sockets.add(socket.setNoDelay());
    // The event "close" follows an error.
    socket.on("error", () => {});
    socket.on("close", () => other.end());
  }
}

module.exports = { Network };
