// The `ClientStorage` of a device with one user. Its file lists the changes.

const { LineFile } = require("./line_file.js");

function fileStorage(path) {
  const file = new LineFile(path);
  const outbox = new Map();
  let lastPosition = 0;
  let epoch;

  function apply(entry) {
    if (entry.change === "append") outbox.set(entry.position, { position: entry.position, data: entry.data });
    if (entry.change === "remove") outbox.delete(entry.position);
    if (entry.change === "epoch") epoch = entry.epoch;
  }

  async function commit(entry) {
    await file.writeSlowly(entry);
    apply(entry);
  }

  for (const entry of file.read()) {
    apply(entry);
    lastPosition = Math.max(lastPosition, entry.position ?? 0);
  }

  return {
    async append(_userid, data) {
      lastPosition += 1;
      const position = lastPosition;
      await commit({ change: "append", position, data });
      return position;
    },
    read: async (_userid, after) => [...outbox.values()].filter((record) => record.position > after),
    remove: (_userid, position) => commit({ change: "remove", position }),
    getEpoch: async () => epoch,
    setEpoch: (_userid, latest) => commit({ change: "epoch", epoch: latest }),
  };
}

module.exports = { fileStorage };
