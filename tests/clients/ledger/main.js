// A device of the promise run. Its argument has the settings in JSON, and it keeps its files in the working directory.
//
// Each line of the input is an order, such as `{"order": "pause"}`, which names a method of the app.

const readline = require("node:readline");

const { App } = require("./app.js");

async function main() {
  const settings = JSON.parse(process.argv[2]);
  const { connect } = require(settings.hasPrintedClient ? "./printed_adapter.js" : "ciqadamq-client");
  const app = new App(connect, settings);
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { order, ...details } = JSON.parse(line);
    await app.moved;
    await app[order](details);
  }
  // The run has ended.
  process.exit();
}

main();
