// Runs the client's tarball in Jest, and the code of docs/react.md with React and with Metro. Usage: node apps.js STORY

const assert = require("node:assert/strict");
const fs = require("node:fs");
const path = require("node:path");
const { Network } = require("./network.js");
const { PROJECT, builder, createProject, read, run, write } = require("./project.js");
const { NATIVE_MODULES, Phone } = require("./react_native.js");
const { LONG_KEEP_ALIVE_SECS, OUTBOX, api, setup, startBackend, tell, until } = require("./support.js");

const MODULES = process.env.CIQADAMQ_APP_MODULES;
const MANUAL = fs.readFileSync(path.join(__dirname, "../../../docs/react.md"), "utf8");
const GREETING = "grüße 👋";

const program = (name) => path.join(MODULES, ".bin", name);
const optionsFor = (address) => ({ urls: [`ws://${address}`], userid: "u1", filters: ["chat/u1/#"] });

/** Saves the manual's code block that begins with this file's name. */
function writeDocumented(name) {
  const block = MANUAL.split("```").find((part) => part.startsWith(`js\n// ${name}\n`));
  write(name, block.slice("js\n".length));
}

const JEST_TEST = `
const { connect, memoryStorage } = require("ciqadamq-client");

test("sends a text", async () => {
  let client;
  const outgoing = await new Promise((resolve) => {
    const onStatus = (outgoing) => outgoing.status !== "pending" && resolve(outgoing);
    client = connect({ ...OPTIONS, storage: memoryStorage(), credentials: () => LOGIN, onMessage() {}, onGap() {}, onStatus });
    client.send("${OUTBOX}", { text: "from Jest" });
  });
  await client.close();
  expect(outgoing.status).toBe("sent");
}, 90000);
`;

const REACT_APP = `
import { createElement as h, StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";
import { useClient } from "./use-client.js";

function Chat() {
  window.renders = (window.renders ?? 0) + 1;
  const [texts, setTexts] = useState([]);
  const onMessage = ({ text }) => setTexts((texts) => [...texts, text]);
  const [reported, onState] = useState();
  // In the first render, nothing has been reported.
  const decode = (payload) => ({ text: JSON.parse(payload.toString()).text + " " + reported });
  const encode = (body) => JSON.stringify({ ...body, text: body.text + " " + reported });
  const onError = ({ code }) => Object.assign(window, { failure: code + " " + reported });
  const callbacks = { credentials: () => LOGIN, onMessage, onGap() {}, onState, onError, decode, encode };
  const { client, state } = useClient({ ...OPTIONS, ...callbacks });
  const onClick = () => client.send("${OUTBOX}", { text: "from React" });
  return h("main", null, h("button", { onClick }, state), texts.map((text, key) => h("p", { key }, text)));
}

window.root = createRoot(document.querySelector("div"));
window.root.render(h(StrictMode, null, h(Chat)));
`;

const withSettings = (code, address) =>
  `const OPTIONS = ${JSON.stringify(optionsFor(address))};\nconst LOGIN = ${JSON.stringify(setup.phone)};\n${code}`;

/** The settings that React Native's own configuration of Metro has for resolving and transforming a package. */
async function bundleWithMetro() {
  const resolver = {
    resolverMainFields: ["react-native", "browser", "main"],
    unstable_conditionNames: ["react-native"],
    nodeModulesPaths: [MODULES],
    useWatchman: false,
  };
  const config = { resolver, watchFolders: [MODULES], cacheStores: [], maxWorkers: 1 };
  write("metro.config.js", `module.exports = ${JSON.stringify(config)};`);
  write("babel.config.json", JSON.stringify({ presets: [path.join(MODULES, "@react-native/babel-preset")] }));
  await run(program("metro"), "build", "index.js", "--platform", "android", "--out", "bundle.js");
  return read("bundle.js");
}

tell({
  async jest() {
    const backend = await startBackend();
    await createProject("commonjs");
    write("chat.test.js", withSettings(JEST_TEST, setup.ws));
    await run(program("jest"), `--cacheDirectory=${setup.dir}/jest`);
    await until(() => backend.texts().includes("from Jest"));
  },

  async metro() {
    await createProject("commonjs");
    writeDocumented("phone.js");
    write("index.js", 'import { signIn } from "./phone.js";\nglobalThis.signIn = signIn;\n');
    for (const [name, code] of Object.entries(NATIVE_MODULES)) write(`node_modules/${name}/index.js`, code);
    const phone = new Phone(await bundleWithMetro(), path.join(setup.dir, "chat.db"));

    const backend = await startBackend();
    const network = new Network(setup.ws);
    const received = [];
    const options = {
      ...optionsFor(await network.listen()),
      clientId: "phone",
      mqtt: { keepalive: LONG_KEEP_ALIVE_SECS },
      credentials: () => setup.phone,
      decode: (payload) => JSON.parse(payload.toString()),
      onMessage: ({ text }) => received.push(text),
      onGap() {},
      onError() {},
    };
    const first = phone.launch().signIn(options);
    await first.client.send(OUTBOX, { text: GREETING });
    await until(() => backend.texts().includes(GREETING));
    network.change();
    await backend.say([GREETING]);
    phone.emit("network");
    await until(() => received.includes(GREETING));

    phone.moveTo("background");
    await first.client.pause();
    await first.client.send(OUTBOX, Uint8Array.of(0, 0xff));
    await first.client.close();
    phone.moveTo("active");
    const second = phone.launch().signIn(options);
    await until(() => backend.payloads.at(-1).equals(Buffer.from([0, 0xff])));

    phone.moveTo("background");
    await second.client.pause();
    await second.client.send(OUTBOX, { text: "unsent" });
    await second.signOut();
    for (const table of ["ciqadamq_outbox", "ciqadamq_epochs"]) {
      assert.deepEqual(phone.database.all(`SELECT * FROM ${table}`), []);
    }
  },

  async react() {
    // Only this story has Playwright.
    const { startBrowser, startSite } = require("./browser.js");
    const backend = await startBackend();
    const site = await startSite((url) => path.join(PROJECT, "dist", url));
    await createProject();
    for (const name of ["react", "react-dom"]) {
      fs.symlinkSync(path.join(MODULES, name), path.join(PROJECT, "node_modules", name));
    }
    writeDocumented("use-client.js");
    write("main.js", withSettings(REACT_APP, site.host));
    write("index.html", '<!doctype html><div></div><script type="module" src="main.js"></script>');
    // Only React's development build runs initialisers and effects twice.
    write(".env", "NODE_ENV=development\n");
    await run(builder("vite"), "build");

    const [page] = (await startBrowser()).pages();
    await page.goto(`http://${site.host}/index.html`);
    await page.getByRole("button", { name: "connected" }).click();
    await until(() => backend.texts().includes("from React connected"));
    await backend.publish("no JSON");
    await backend.say(["first", "second"]);
    await page.getByText("second").waitFor();
    assert.deepEqual(await page.locator("p").allTextContents(), ["first connected", "second connected"]);
    assert.equal(await page.evaluate(() => window.failure), "undecodable connected");
    assert.deepEqual([site.network.connections, (await page.evaluate(() => window.renders)) % 2], [1, 0]);

    await page.evaluate(() => window.root.unmount());
    await until(async () => (await api("GET", "/sessions?userid=u1")).sessions.every(({ online }) => !online));
  },
});
