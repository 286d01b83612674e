// The sockets of Node.js. Its own WebSocket takes no `ca`, and Node.js 20 has none, so this file uses `ws`.

import net from "node:net";
import tls from "node:tls";
import WebSocket from "ws";

import type { OpenSocket } from "./socket.js";

const MQTT_PORT = 1883;
const MQTTS_PORT = 8883;
/** `ws` holds a whole message in memory. A message may have several packets, so this exceeds the limit for one. */
const MESSAGE_BYTES_MIN = 32 * 2 ** 20;
const NO_BYTES = new Uint8Array(0);

export const openNodeSocket: OpenSocket = (url, options, events) =>
  url.startsWith("ws") ? openWs(url, options, events) : openTcp(url, options, events);

const openWs: OpenSocket = (url, { ca, maxPacketSize = 0 }, events) => {
  const maxPayload = MESSAGE_BYTES_MIN + maxPacketSize;
  const socket = new WebSocket(url, "mqtt", { ca, maxPayload, perMessageDeflate: false });
  socket.on("upgrade", (response) => {
    // Unlike a browser, Node.js can tell that a WebSocket's message is still arriving. Before "open", a listener for the
    // stream's data would take the first bytes away from `ws`.
    socket.once("open", () => response.socket.on("data", () => events.received(NO_BYTES)));
  });
  socket.on("open", events.opened);
  socket.on("message", (data: Buffer, isBinary) => {
    if (isBinary) events.received(data);
    else events.closed(new Error("the broker sent a text frame"));
  });
  socket.on("error", events.closed);
  socket.on("close", () => events.closed());
  return {
    write: (bytes) => socket.send(bytes),
    setPaused: (isPaused) => (isPaused ? socket.pause() : socket.resume()),
    destroy: () => socket.terminate(),
  };
};

const openTcp: OpenSocket = (url, { ca }, events) => {
  const { protocol, hostname, port } = new URL(url);
  // A URL has an IPv6 address in brackets.
  const host = hostname.replace(/^\[|\]$/g, "");
  // Server Name Indication does not allow an address (RFC 6066 §3).
  const servername = net.isIP(host) ? undefined : host;
  const socket =
    protocol === "mqtts:"
      ? tls.connect({ host, port: Number(port || MQTTS_PORT), servername, ca }, events.opened)
      : net.connect({ host, port: Number(port || MQTT_PORT) }, events.opened);
  socket.setNoDelay();
  socket.on("data", events.received);
  socket.on("error", events.closed);
  socket.on("close", () => events.closed());
  return {
    write: (bytes) => socket.write(bytes),
    setPaused: (isPaused) => (isPaused ? socket.pause() : socket.resume()),
    destroy: () => socket.destroy(),
  };
};
