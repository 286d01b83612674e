// The package's API. Everything that this file does not export is internal.

import type { Body, Client, Options } from "./api.js";
import { systemClock } from "./clock.js";
import { Device } from "./device.js";
import { MqttLink } from "./mqtt-link.js";

export type { Body, Client, Credentials, MqttOptions, Options, Outgoing, State } from "./api.js";
export { ClientError, type ErrorCode } from "./errors.js";
export { indexedDbStorage } from "./indexeddb.js";
export { type ClientStorage, memoryStorage, type OutboxRecord } from "./storage.js";

/** Starts a client, which connects in the background. It throws a `TypeError` for invalid options. */
export function connect<Message = Body>(options: Options<Message>): Client {
  return new Device(options, systemClock, (request) => new MqttLink(request));
}
