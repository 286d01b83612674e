// The socket of browsers and of React Native.

import type { OpenSocket } from "./socket.js";

export const openWebSocket: OpenSocket = (url, _options, events) => {
  if (!url.startsWith("ws")) throw new TypeError("only Node.js can use a URL with mqtt or mqtts");
  const socket = new WebSocket(url, "mqtt");
  socket.binaryType = "arraybuffer";
  socket.onopen = () => events.opened();
  socket.onmessage = ({ data }) => {
    if (typeof data === "string") events.closed(new Error("the broker sent a text frame"));
    else events.received(new Uint8Array(data));
  };
  // A browser hides the cause of an error, and React Native gives it as `message`.
  socket.onerror = (event) => events.closed(new Error(Object(event).message ?? "the WebSocket has failed"));
  socket.onclose = () => events.closed();
  return {
    write: (bytes) => socket.send(bytes),
    setPaused() {},
    destroy: () => socket.close(),
  };
};
