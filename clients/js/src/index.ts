// The package's entry for browsers and React Native. Everything that this file does not export is internal.

import type { Body, Client, Options } from "./api.js";
import { systemClock } from "./clock.js";
import { Device } from "./device.js";
import { MqttLink } from "./mqtt/mqtt-link.js";
import { openWebSocket } from "./mqtt/web-socket.js";

export * from "./exports.js";

/**
 * Creates a paused client, which `resume` starts. Until its first use it opens nothing and calls no callback, so React
 * may create it while rendering. It throws a `TypeError` for invalid options.
 */
export function createClient<Message = Body>(options: Options<Message>): Client {
  return new Device(options, systemClock, (request) => new MqttLink(request, systemClock, openWebSocket));
}

/** Starts a client, which connects in the background. It throws a `TypeError` for invalid options. */
export function connect<Message = Body>(options: Options<Message>): Client {
  const client = createClient(options);
  client.resume();
  return client;
}
