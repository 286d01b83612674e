// Checks how the client connects in Node.js. Usage: node connecting.js STORY

const assert = require("node:assert/strict");
const { Network } = require("./network.js");
const { OUTBOX, setup, startBackend, startPhone, tell, until } = require("./support.js");

tell({
  async takeover() {
    const backend = await startBackend();
    const first = startPhone();
    await first.reach("connected");
    const second = startPhone();
    await first.reach("taken-over");
    await backend.say(["for the second"]);
    await until(() => second.stored.length === 1);
    assert.equal(first.client.state, "taken-over");

    first.client.resume();
    await second.reach("taken-over");
    await backend.say(["for the first"]);
    await until(() => first.stored.includes("for the first"));
  },

  /** `tell` fails if a socket or a timer is left. */
  async close() {
    for (const [scheme, address] of Object.entries({ mqtt: setup.tcp, ws: setup.ws })) {
      const network = new Network(address);
      const urls = [`${scheme}://${await network.listen()}`];
      const moments = {
        "at once": () => {},
        "before CONNACK": async () => {
          network.losesResponses = true;
          await until(() => network.connections === 1);
        },
        "between attempts": async (phone) => {
          network.isDown = true;
          await until(() => phone.errors.length === 1);
          network.isDown = false;
        },
        "on a silent link": async (phone) => {
          await phone.reach("connected");
          network.losesResponses = true;
          await phone.client.send(OUTBOX, { text: "unconfirmed" });
        },
      };
      for (const [moment, reach] of Object.entries(moments)) {
        const phone = startPhone({ urls, clientId: `${scheme} ${moment}` });
        await reach(phone);
        await phone.client.close();
        await until(() => phone.states.at(-1) === "closed");
        network.losesResponses = false;
      }
    }
  },

  async tls() {
    const { urls, ca } = setup.details;
    const backend = await startBackend();
    for (const url of urls) {
      const distrustful = startPhone({ urls: [url] });
      await until(() => distrustful.errors.length > 0);
      assert.equal(distrustful.errors[0].cause.code, "UNABLE_TO_VERIFY_LEAF_SIGNATURE");
      await distrustful.client.close();

      const phone = startPhone({ urls: [url], mqtt: { ca } });
      await phone.reach("connected");
      await phone.client.send(OUTBOX, { text: url });
      await backend.say([url]);
      await until(() => backend.texts().includes(url) && phone.stored.includes(url));
      await phone.client.close();
    }
  },
});
