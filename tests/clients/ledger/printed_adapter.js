// Gives the printed client of 2.7.0 the API of ciqadamq-client, and adds only what that manual asked of an app.

const printed = require("./printed_2_7.js");

function connect(options) {
  const { urls, userid, storage, clientId = `tab-${crypto.randomUUID()}` } = options;
  let epoch;
  let client;
  let sends = Promise.resolve();

  async function onEpoch(latest) {
    const stored = options.clientId ? await storage.getEpoch(userid) : epoch;
    if (latest === stored) return;
    await options.onGap();
    epoch = latest;
    await storage.setEpoch(userid, latest);
  }

  const app = {
    onEpoch: (latest) => onEpoch(latest).catch(options.onError),
    // The printed client does not pass the topic on.
    onMessage: (message) => options.onMessage(message, { attempt: 1 }).catch(options.onError),
  };

  function resume() {
    client = printed.connect({ url: urls[0], userid, clientId, ...options.credentials() }, app);
    client.on("connect", () => options.onState("connected"));
    client.on("offline", () => options.onState("connecting"));
    client.on("reconnect", options.credentials);
    client.on("disconnect", ({ reasonCode }) => options.onError({ code: "connection", reasonCode }));
  }

  async function stop(state) {
    await client.endAsync(true);
    options.onState(state);
  }

  /** The manual said to await each message before the next. The ledger knows a letter by its text, not by its id. */
  function send(_topic, body) {
    const sent = sends.then(() => printed.send(client, userid, body));
    // The caller gets the failure.
    sends = sent.catch(() => {});
    return sent.then(() => options.onStatus({ body, status: "sent" }));
  }

  resume();
  return { send, resume, pause: () => stop("paused"), close: () => stop("closed") };
}

module.exports = { connect };
