// The app of pages.js. It stores the ids of its messages in IndexedDB, and keeps a record of its callbacks.

const resultOf = (request) =>
  new Promise((resolve) => request.addEventListener("success", () => resolve(request.result)));

const opening = indexedDB.open("history");
opening.onupgradeneeded = () => opening.result.createObjectStore("ids", { autoIncrement: true });
const database = resultOf(opening);

const app = {
  seen: { received: [], statuses: [], states: [], errors: [], logins: [], violations: [], gaps: 0 },

  /** The client gets the `logins` in turn, and then those of `giveLogin`. The store of `stuckId` never ends. */
  start({ logins, stuckId, ...options }) {
    const { seen } = app;
    app.client = ciqadamq.connect({
      urls: [`ws://${location.host}/mqtt`],
      userid: "u1",
      filters: ["chat/u1/#"],
      credentials({ refused }) {
        seen.logins.push(refused ? "after a refusal" : "plain");
        if (!Array.isArray(logins)) return logins;
        return logins.shift() ?? new Promise((resolve) => Object.assign(app, { giveLogin: resolve }));
      },
      onMessage({ id }) {
        seen.received.push(id);
        return id === stuckId ? new Promise(() => {}) : app.store(id);
      },
      onGap: () => seen.gaps++,
      onStatus: ({ status, body }) => seen.statuses.push(`${status} ${body.text}`),
      onState: (state) => seen.states.push(state),
      onError: ({ code, reasonCode }) => seen.errors.push({ code, reasonCode }),
      ...options,
    });
  },

  async store(id) {
    const transaction = (await database).transaction("ids", "readwrite");
    transaction.objectStore("ids").add(id);
    await new Promise((resolve) => transaction.addEventListener("complete", resolve));
  },

  async stored() {
    return resultOf((await database).transaction("ids").objectStore("ids").getAll());
  },
};

addEventListener("securitypolicyviolation", ({ violatedDirective }) => app.seen.violations.push(violatedDirective));
