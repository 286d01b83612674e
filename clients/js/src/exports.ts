// The part of the package's API that all platforms share.

export type { Body, Client, Credentials, MqttOptions, Options, Outgoing, State } from "./api.js";
export { ClientError, type ErrorCode } from "./errors.js";
export { indexedDbStorage } from "./indexeddb.js";
export { type RunSql, sqlStorage } from "./sql.js";
export { type ClientStorage, memoryStorage, type OutboxRecord, type StorageChannel } from "./storage.js";
