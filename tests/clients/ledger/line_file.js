// A file with one JSON value on each line. It only grows, so the ledger can read it while the device runs.

const fs = require("node:fs");
const { setTimeout } = require("node:timers/promises");

/** A slow write waits up to this long before and after it takes effect, so that a kill can fall on either side. */
const DELAY_MAX_MS = 4;

class LineFile {
  #path;
  #descriptor;
  #writes = Promise.resolve();

  constructor(path) {
    this.#path = path;
    this.#descriptor = fs.openSync(path, "a");
    // A kill may have cut the last line short.
    fs.appendFileSync(this.#descriptor, "\n");
  }

  /** The values of all complete lines. */
  read() {
    return fs.readFileSync(this.#path, "utf8").split("\n").flatMap(parse);
  }

  writeNow(value) {
    fs.appendFileSync(this.#descriptor, `${JSON.stringify(value)}\n`);
  }

  /** Writes as a database would: later, and in the order of the calls. */
  writeSlowly(...values) {
    this.#writes = this.#writes.then(async () => {
      await setTimeout(Math.random() * DELAY_MAX_MS);
      for (const value of values) this.writeNow(value);
      await setTimeout(Math.random() * DELAY_MAX_MS);
    });
    return this.#writes;
  }
}

function parse(line) {
  try {
    return [JSON.parse(line)];
  } catch {
    return [];
  }
}

module.exports = { LineFile };
