// The rules of MQTT for which the broker would close the connection, each time that the client repeated the packet.

const STRING_BYTES_MAX = 65_535;
/** Control characters, non-characters and lone surrogates (MQTT 5.0 §1.5.4). */
const FORBIDDEN = /[\p{Cc}\p{Cs}\p{Noncharacter_Code_Point}]/u;

export function isTopicName(topic: string): boolean {
  return isTopicString(topic) && !/[+#]/.test(topic);
}

export function isTopicFilter(filter: string): boolean {
  const isLevel = (level: string, index: number, levels: string[]): boolean =>
    !/[+#]/.test(level) || level === "+" || (level === "#" && index === levels.length - 1);
  return isTopicString(filter) && filter.split("/").every(isLevel);
}

export function toBytes(data: Uint8Array | string): Uint8Array {
  return typeof data === "string" ? new TextEncoder().encode(data) : data;
}

/** The size of a QoS 1 PUBLISH without properties (MQTT 5.0 §3.3), or of one whose header has `extraBytes` more. */
export function publishSize(topic: string, payload: Uint8Array, extraBytes: number): number {
  const variableHeader = 2 + toBytes(topic).length + 2 + 1 + extraBytes;
  const remainingLength = variableHeader + payload.length;
  const lengthBytes = Math.ceil(remainingLength.toString(2).length / 7);
  return 1 + lengthBytes + remainingLength;
}

function isTopicString(text: string): boolean {
  return typeof text === "string" && text !== "" && !FORBIDDEN.test(text) && toBytes(text).length <= STRING_BYTES_MAX;
}
