// Turns a message into its payload, and refuses one for which the broker would close the connection.

import type { Options } from "./api.js";
import { bytesOf, toBytes } from "./bytes.js";
import type { Content } from "./content.js";
import { ClientError } from "./errors.js";
import { isTopicName, publishSize } from "./packets.js";

export interface Room {
  maxPacketSize: number;
  /** By how much the packet's header exceeds that of a QoS 1 PUBLISH without properties. */
  extraBytes: number;
}

/** Throws only a `ClientError`. */
export function payloadOf(options: Pick<Options, "encode">, topic: string, content: Content, room: Room): Uint8Array {
  if (!isTopicName(topic)) throw new ClientError("invalid", "the topic is no valid Topic Name");
  const { body, bytes } = content;
  let payload: Uint8Array | undefined;
  try {
    payload = bytes ?? bytesOf(toBytes(options.encode ? options.encode(body, topic) : JSON.stringify(body)));
  } catch (cause) {
    throw new ClientError("invalid", "could not encode the message", { cause });
  }
  if (!payload) throw new ClientError("invalid", "`encode` must return a string or a Uint8Array");
  const size = publishSize(topic, payload, room.extraBytes);
  if (size > room.maxPacketSize) {
    throw new ClientError("too-large", `the message has ${size} bytes, and the broker takes ${room.maxPacketSize}`);
  }
  return payload;
}
