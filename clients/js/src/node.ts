// The package's entry for Node.js. It has the API of index.ts, with other sockets.

import { systemClock } from "./clock.js";
import { Device } from "./device.js";
import type * as web from "./index.js";
import { MqttLink } from "./mqtt/mqtt-link.js";
import { openNodeSocket } from "./mqtt/node-socket.js";

export * from "./exports.js";

export const createClient: typeof web.createClient = (options) =>
  new Device(options, systemClock, (request) => new MqttLink(request, systemClock, openNodeSocket));

export const connect: typeof web.connect = (options) => {
  const client = createClient(options);
  client.resume();
  return client;
};
