// mqtt-packet, as the other side of the client's own codec.

import mqttPacket from "mqtt-packet";

const MQTT_5 = { protocolVersion: 5 };

export const generate = (packet) => mqttPacket.generate(packet, MQTT_5);

/** The bytes must be one whole packet. */
export function parse(bytes) {
  const parser = mqttPacket.parser(MQTT_5);
  const packets = [];
  parser.on("packet", (packet) => packets.push(packet));
  const unread = parser.parse(Buffer.from(bytes));
  if (packets.length !== 1 || unread > 0) throw new Error("the bytes are not one packet");
  return packets[0];
}
