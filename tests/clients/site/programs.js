// Runs programs, and waits for conditions.

const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const { text } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");

const WAIT_MS = 420_000;

/** Runs a short program, and returns its output. */
const run = (program, ...words) => execFileSync(program, words, { encoding: "utf8" }).trim();

/** Runs `ip` with words that have no spaces. */
const ip = (line) => run("ip", ...line.split(" "));

/** Like `run`, but lets this process serve its ports meanwhile. */
async function runLong(program, words, options) {
  const child = spawn(program, words, { stdio: ["ignore", "pipe", "inherit"], ...options });
  const [output, [status]] = await Promise.all([text(child.stdout), once(child, "exit")]);
  assert.equal(status, 0, `${words.at(-1)}\n${output}`);
  return output.trim();
}

/** Returns the condition's first true value. */
async function until(condition, pauseMs = 500) {
  const deadline = Date.now() + WAIT_MS;
  for (;;) {
    const value = await condition();
    if (value) return value;
    assert.ok(Date.now() < deadline, `timed out: ${condition}`);
    await sleep(pauseMs);
  }
}

module.exports = { WAIT_MS, ip, run, runLong, until };
