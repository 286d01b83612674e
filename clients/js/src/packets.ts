// The rules of MQTT for which the broker would close the connection, each time that the client repeated the packet.

import { toBytes } from "./bytes.js";

export const STRING_BYTES_MAX = 65_535;

export function isTopicName(topic: string): boolean {
  return isTopicString(topic) && !/[+#]/.test(topic);
}

export function isTopicFilter(filter: string): boolean {
  const isLevel = (level: string, index: number, levels: string[]): boolean =>
    !/[+#]/.test(level) || level === "+" || (level === "#" && index === levels.length - 1);
  return isTopicString(filter) && filter.split("/").every(isLevel);
}

/** MQTT 5.0 §4.7.1. The caller must rule out a first level that is a wildcard, for a topic that starts with `$`. */
export function matches(filter: string, topic: string): boolean {
  const wanted = filter.split("/");
  const levels = topic.split("/");
  const hasRest = filter.endsWith("#");
  if (hasRest) wanted.pop();
  const hasLength = hasRest ? levels.length >= wanted.length : levels.length === wanted.length;
  return hasLength && wanted.every((level, index) => level === "+" || level === levels[index]);
}

/** The size of a QoS 1 PUBLISH without properties (MQTT 5.0 §3.3), or of one whose header has `extraBytes` more. */
export function publishSize(topic: string, payload: Uint8Array, extraBytes: number): number {
  const variableHeader = 2 + toBytes(topic).length + 2 + 1 + extraBytes;
  const remainingLength = variableHeader + payload.length;
  const lengthBytes = Math.ceil(remainingLength.toString(2).length / 7);
  return 1 + lengthBytes + remainingLength;
}

function isTopicString(text: string): boolean {
  if (typeof text !== "string" || text === "" || Array.from(text).some(isForbidden)) return false;
  return toBytes(text).length <= STRING_BYTES_MAX;
}

/** MQTT 5.0 §1.5.4. Older engines of React Native have no Unicode properties in regular expressions. */
function isForbidden(character: string): boolean {
  const code = character.codePointAt(0) ?? 0;
  const isControl = code <= 0x1f || (code >= 0x7f && code <= 0x9f);
  const isLoneSurrogate = code >= 0xd800 && code <= 0xdfff;
  const isNonCharacter = (code >= 0xfdd0 && code <= 0xfdef) || (code & 0xfffe) === 0xfffe;
  return isControl || isLoneSurrogate || isNonCharacter;
}
