// A proxy between a device and the broker, which a story can disturb.

const { once } = require("node:events");
const net = require("node:net");
const { setTimeout: sleep } = require("node:timers/promises");
const { cleanups } = require("./support.js");

const PINGRESP = Buffer.from([0xd0, 0]);
const SEGMENT_BYTES = 4096;

class Network {
  connections = 0;
  pingResponses = 0;
  isDown = false;
  /** The broker's data is dropped until the next cut. */
  losesResponses = false;
  /** The speed of each direction. */
  bytesPerSec = Number.POSITIVE_INFINITY;
  #changes = 0;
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
    broker.write(start);
    broker.on("data", (data) => {
      if (data.subarray(-PINGRESP.length).equals(PINGRESP)) this.pingResponses += 1;
    });
    this.#carry(device, broker, () => false);
    this.#carry(broker, device, () => this.losesResponses);
  }

  cut() {
    for (const socket of this.#sockets) socket.destroy();
    this.losesResponses = false;
  }

  /** The present connections fall silent, as when a phone leaves its Wi-Fi. New ones work. */
  change() {
    this.#changes += 1;
  }

  #carry(from, to, isLost) {
    const changes = this.#changes;
    const isSilent = () => changes !== this.#changes;
    let carried = Promise.resolve();
    const pass = async (segment) => {
      if (to.destroyed || isSilent()) return;
      if (Number.isFinite(this.bytesPerSec)) await sleep((1000 * segment.length) / this.bytesPerSec);
      to.write(segment);
    };
    this.#sockets.add(from.setNoDelay());
    from.on("data", (data) => {
      if (isLost()) return;
      for (let start = 0; start < data.length; start += SEGMENT_BYTES) {
        carried = carried.then(() => pass(data.subarray(start, start + SEGMENT_BYTES)));
      }
    });
    // The event "close" follows an error.
    from.on("error", () => {});
    for (const event of ["end", "close"]) from.on(event, () => carried.then(() => isSilent() || to.end()));
  }
}

module.exports = { Network };
