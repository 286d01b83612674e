// Installs the client's tarball in a new project, and runs the first chat of its README. Usage: node tarball.js STORY

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const path = require("node:path");
const readline = require("node:readline");
const { IN_PROJECT, PROJECT, builder, createProject, read, run, write } = require("./project.js");
const { cleanups, setup, startBackend, tell, until } = require("./support.js");

const IMPORT = 'import { connect } from "ciqadamq-client";';
const TSCONFIG = { compilerOptions: { strict: true, target: "ES2022", module: "NodeNext", types: [], noEmit: true } };

/** Resolves to the README's code, with this URL and the phone's login. */
async function install(url) {
  await createProject();
  const [, code] = read("node_modules/ciqadamq-client/README.md").match(/```js\n(.*?)```/s);
  const { username, password } = setup.phone;
  return code.replace("ws://127.0.0.1:8083", url).replace("USERNAME", username).replace("PASSWORD", password);
}

/** Plays the backend of an app that prints these lines. */
async function chat(backend, lines) {
  await until(() => lines.includes("reload the history") && backend.received.length > 0);
  assert.equal(backend.received.pop().text, "hello");
  await backend.say(["welcome"]);
  await until(() => lines.includes("received welcome") && lines.includes("sent hello"));
}

tell({
  async node() {
    const backend = await startBackend();
    const code = await install(`ws://${setup.ws}`);
    const body = code.replace(IMPORT, "").replace("connect({", "connect({ storage: memoryStorage(),");
    const names = "{ connect, memoryStorage }";
    write("chat.mjs", `import ${names} from "ciqadamq-client";\n${body}`);
    write("chat.cjs", `const ${names} = require("ciqadamq-client");\n(async () => {${body}})();`);
    for (const file of ["chat.mjs", "chat.cjs"]) {
      const app = spawn(process.execPath, [file], { ...IN_PROJECT, stdio: ["ignore", "pipe", "inherit"] });
      cleanups.push(() => app.kill());
      const lines = [];
      readline.createInterface(app.stdout).on("line", (line) => lines.push(line));
      await chat(backend, lines);
    }

    write("tsconfig.json", JSON.stringify(TSCONFIG));
    write("chat.ts", `${code}\n// @ts-expect-error: a body is an object.\nclient.send("topic", 7);\n`);
    await run(builder("tsc"));
  },

  async browser() {
    // Only this story has Playwright.
    const { startBrowser, startSite } = require("./browser.js");
    const backend = await startBackend();
    let root = PROJECT;
    const site = await startSite((url) => path.join(root, url));
    const code = await install(`ws://${site.host}`);
    const visit = async (name) => {
      const browser = await startBrowser();
      const lines = [];
      browser.on("console", (message) => lines.push(message.text()));
      await browser.pages()[0].goto(`http://${site.host}/${name}`);
      await chat(backend, lines);
      await browser.close();
    };

    const bundle = '<script src="node_modules/ciqadamq-client/dist/ciqadamq-client.min.js"></script>';
    write("tag.html", `<!doctype html>${bundle}<script type="module" src="tag.js"></script>`);
    write("tag.js", code.replace(IMPORT, "const { connect } = ciqadamq;"));
    await visit("tag.html");

    write("index.html", '<!doctype html><script type="module" src="main.js"></script>');
    write("main.js", code);
    await run(builder("vite"), "build");
    root = path.join(PROJECT, "dist");
    await visit("index.html");
  },
});
