// Reads the MQTT 5 packets that a broker may send to this client. Any other input throws.

import { Fields, malformed, type Properties } from "./fields.js";
import type { Frame } from "./frames.js";
import * as mqtt from "./packet-types.js";

const PUBREL_FLAGS = 0b0010;

export interface Connack {
  type: typeof mqtt.CONNACK;
  isSessionPresent: boolean;
  reasonCode: number;
  properties: Properties;
}

export interface Publish {
  type: typeof mqtt.PUBLISH;
  topic: string;
  qos: number;
  /** 0 at QoS 0. */
  packetId: number;
  properties: Properties;
  payload: Uint8Array;
}

export interface Response {
  type: typeof mqtt.PUBACK | typeof mqtt.SUBACK | typeof mqtt.UNSUBACK;
  packetId: number;
  reasonCodes: number[];
}

export type Packet =
  | Connack
  | Publish
  | Response
  | { type: typeof mqtt.PUBREL; packetId: number }
  | { type: typeof mqtt.PINGRESP }
  | { type: typeof mqtt.DISCONNECT; reasonCode: number };

export function decode({ firstByte, body }: Frame): Packet {
  const type = firstByte >> 4;
  const flags = firstByte & 0x0f;
  const fields = new Fields(body);
  if (type === mqtt.PUBLISH) return decodePublish(flags, fields);
  if (flags !== (type === mqtt.PUBREL ? PUBREL_FLAGS : 0)) throw malformed();
  const packet = decodeOther(type, fields);
  if (!fields.isAtEnd) throw malformed();
  return packet;
}

function decodePublish(flags: number, fields: Fields): Publish {
  const qos = (flags >> 1) & 0b11;
  const topic = fields.string();
  // An empty Topic Name needs a Topic Alias, and the client allows none.
  if (qos === 3 || topic === "") throw malformed();
  const packetId = qos === 0 ? 0 : fields.packetId();
  return { type: mqtt.PUBLISH, topic, qos, packetId, properties: fields.properties(), payload: fields.rest() };
}

function decodeOther(type: number, fields: Fields): Packet {
  switch (type) {
    case mqtt.CONNACK:
      return {
        type,
        isSessionPresent: fields.byte() === 1,
        reasonCode: fields.byte(),
        properties: fields.isAtEnd ? new Map() : fields.properties(),
      };
    case mqtt.PUBACK:
      return { type, packetId: fields.packetId(), reasonCodes: [optionalReason(fields)] };
    case mqtt.PUBREL: {
      const packetId = fields.packetId();
      optionalReason(fields);
      return { type, packetId };
    }
    case mqtt.SUBACK:
    case mqtt.UNSUBACK: {
      const packetId = fields.packetId();
      fields.properties();
      return { type, packetId, reasonCodes: Array.from(fields.rest()) };
    }
    case mqtt.PINGRESP:
      return { type };
    case mqtt.DISCONNECT:
      return { type, reasonCode: optionalReason(fields) };
    default:
      throw malformed();
  }
}

/** These packets may end before their Reason Code, which is then 0, or before their properties. */
function optionalReason(fields: Fields): number {
  const reasonCode = fields.isAtEnd ? 0 : fields.byte();
  if (!fields.isAtEnd) fields.properties();
  return reasonCode;
}
