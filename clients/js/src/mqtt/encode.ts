// Writes the MQTT 5 packets that the client sends.

import { toBytes } from "../bytes.js";
import { STRING_BYTES_MAX } from "../packets.js";
import * as mqtt from "./packet-types.js";

const PROTOCOL_VERSION = 5;
/** A username and a password follow, and Clean Start is 0. */
const CONNECT_FLAGS = 0b1100_0000;
const QOS_1_FLAG = 0b0010;
const DUP_FLAG = 0b1000;
/** MQTT 5.0 §2.1.3 prescribes these for SUBSCRIBE and UNSUBSCRIBE. */
const SUBSCRIPTION_FLAGS = 0b0010;
/** QoS 1, with the retained messages at each SUBSCRIBE. */
const SUBSCRIPTION_OPTIONS = 1;
const NO_PROPERTIES = [0];

type Part = ArrayLike<number>;

export interface Connect {
  clientId: string;
  username: string;
  password: string;
  keepAliveSecs: number;
  sessionSecs: number;
  receiveMaximum: number;
  maxPacketSize: number;
}

/** Throws if a string is too long. */
export function connect(fields: Connect): Uint8Array {
  return packet(mqtt.CONNECT, 0, [
    ...string("MQTT"),
    [PROTOCOL_VERSION, CONNECT_FLAGS],
    twoBytes(fields.keepAliveSecs),
    properties(
      [mqtt.SESSION_EXPIRY_INTERVAL, ...fourBytes(fields.sessionSecs)],
      [mqtt.RECEIVE_MAXIMUM, ...twoBytes(fields.receiveMaximum)],
      [mqtt.MAXIMUM_PACKET_SIZE, ...fourBytes(fields.maxPacketSize)],
    ),
    ...[fields.clientId, fields.username, fields.password].flatMap(string),
  ]);
}

/** At QoS 1. */
export function publish(packetId: number, topic: string, payload: Uint8Array, isRepeat: boolean): Uint8Array {
  const flags = isRepeat ? QOS_1_FLAG | DUP_FLAG : QOS_1_FLAG;
  return packet(mqtt.PUBLISH, flags, [...string(topic), twoBytes(packetId), NO_PROPERTIES, payload]);
}

/** At QoS 0. */
export function publishTransient(topic: string, payload: Uint8Array, expirySecs: number): Uint8Array {
  const expiry = properties([mqtt.MESSAGE_EXPIRY_INTERVAL, ...fourBytes(expirySecs)]);
  return packet(mqtt.PUBLISH, 0, [...string(topic), expiry, payload]);
}

/** A PUBACK, PUBREC or PUBCOMP that reports success. */
export function acknowledgement(type: number, packetId: number): Uint8Array {
  return packet(type, 0, [twoBytes(packetId)]);
}

export function subscribe(packetId: number, filters: string[], subscriptionId?: number): Uint8Array {
  return packet(mqtt.SUBSCRIBE, SUBSCRIPTION_FLAGS, [
    twoBytes(packetId),
    subscriptionId ? properties([mqtt.SUBSCRIPTION_IDENTIFIER, ...variableBytes(subscriptionId)]) : NO_PROPERTIES,
    ...filters.flatMap((filter) => [...string(filter), [SUBSCRIPTION_OPTIONS]]),
  ]);
}

export function unsubscribe(packetId: number, filter: string): Uint8Array {
  return packet(mqtt.UNSUBSCRIBE, SUBSCRIPTION_FLAGS, [twoBytes(packetId), NO_PROPERTIES, ...string(filter)]);
}

export function ping(): Uint8Array {
  return packet(mqtt.PINGREQ, 0, []);
}

export function disconnect(endsSession: boolean): Uint8Array {
  const normalReason = [0];
  const noExpiry = properties([mqtt.SESSION_EXPIRY_INTERVAL, ...fourBytes(0)]);
  return packet(mqtt.DISCONNECT, 0, endsSession ? [normalReason, noExpiry] : []);
}

function packet(type: number, flags: number, parts: Part[]): Uint8Array {
  const remainingLength = parts.reduce((sum, part) => sum + part.length, 0);
  const header = [(type << 4) | flags, ...variableBytes(remainingLength)];
  const bytes = new Uint8Array(header.length + remainingLength);
  let offset = 0;
  for (const part of [header, ...parts]) {
    bytes.set(part, offset);
    offset += part.length;
  }
  return bytes;
}

function properties(...encoded: number[][]): Part {
  const bytes = encoded.flat();
  return [...variableBytes(bytes.length), ...bytes];
}

function string(text: string): Part[] {
  const bytes = toBytes(text);
  if (bytes.length > STRING_BYTES_MAX) throw new RangeError(`a string has more than ${STRING_BYTES_MAX} bytes`);
  return [twoBytes(bytes.length), bytes];
}

function twoBytes(value: number): number[] {
  return [(value >>> 8) & 0xff, value & 0xff];
}

function fourBytes(value: number): number[] {
  return [...twoBytes(value >>> 16), ...twoBytes(value)];
}

/** A Variable Byte Integer (MQTT 5.0 §1.5.5). */
function variableBytes(value: number): number[] {
  return value < 0x80 ? [value] : [0x80 | (value & 0x7f), ...variableBytes(value >>> 7)];
}
