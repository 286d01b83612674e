// A person moves to another cell while their page is open. tests/e2e/deploying/init/chat/deployed_example.rs runs it.
// Usage: node move.js BACKEND_URL MOVE_COMMAND

const assert = require("node:assert/strict");
const { exec } = require("node:child_process");
const { promisify } = require("node:util");
const { chromium } = require("playwright-core");
const { Visitor } = require("./visitor.js");

const PASSWORD = "a long password";

const [baseUrl, moveCommand] = process.argv.slice(2);

/** @param {Visitor[]} visitors Both sign up in the first cell. */
async function story([mover, stayer]) {
  await mover.signUp("mover", PASSWORD);
  await stayer.signUp("stayer", PASSWORD);
  await mover.send("stayer", "Before.");
  await stayer.seeText("mover", "Before.");
  const { userid } = await mover.page.evaluate(() => JSON.parse(localStorage.login));

  // The page cannot learn of its new cell before both have written.
  await mover.page.route("**/device", (route) => route.abort());
  await promisify(exec)(`${moveCommand} ${userid} second`);
  await mover.seeState("connecting");
  await mover.send("stayer", "From the outbox.");
  await stayer.send("mover", "From the history.");
  await mover.page.unroute("**/device");

  await stayer.seeText("mover", "From the outbox.");
  await mover.seeText("stayer", "From the history.");
  await stayer.send("mover", "After.");
  await stayer.seeTick("mover", "After.");
  for (const texts of [await mover.texts("stayer"), await stayer.texts("mover")]) {
    assert.deepEqual(texts.sort(), ["After.", "Before.", "From the history.", "From the outbox."]);
  }
}

async function main() {
  const args = ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*", "--no-proxy-server"];
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
  try {
    const visitors = [await Visitor.open(browser, baseUrl), await Visitor.open(browser, baseUrl)];
    await story(visitors);
    for (const { problems } of visitors) assert.deepEqual(problems, []);
  } finally {
    await browser.close();
  }
}

main();
