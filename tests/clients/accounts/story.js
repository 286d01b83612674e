// Two people sign up, chat and leave. tests/e2e/deploying/init/chat/deployed_example.rs sets the environment.
// Usage: node story.js BACKEND_URL API_URL

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { chromium } = require("playwright-core");
const { Visitor } = require("./visitor.js");

const WAIT_MS = 30_000;
const PASSWORD = "a pässword with spaces";
const MARKUP = "<img src=x onerror=alert(1)>";

const [baseUrl, apiUrl] = process.argv.slice(2);

/** @type {(method: string, path: string) => Promise<Response>} */
function callBroker(method, path) {
  return fetch(`${apiUrl}/api/v1/${path}`, { method, headers: { Authorization: `Bearer ${process.env.API_TOKEN}` } });
}

/** @type {(userid: string) => Promise<string[]>} */
async function usernamesOf(userid) {
  const { users } = await (await callBroker("GET", `users?userid=${userid}`)).json();
  return users.map(({ username }) => username);
}

/** @type {(visitor: Visitor) => Promise<{ username: string, userid: string }>} */
function loginOf(visitor) {
  return visitor.page.evaluate(() => JSON.parse(localStorage.login));
}

/** @param {Visitor} visitor */
async function expectNoData(visitor) {
  await visitor.seeEntrance();
  assert.equal(await visitor.page.evaluate(() => localStorage.length), 0);
  const deadline = Date.now() + WAIT_MS;
  while ((await visitor.page.evaluate(() => indexedDB.databases())).length > 0) {
    assert.ok(Date.now() < deadline, "the browser still has a database");
    await sleep(100);
  }
}

/** @type {(visitor: Visitor, name: string) => Promise<void>} */
async function shoot(visitor, name) {
  await visitor.page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png`, fullPage: true });
}

/** @param {Visitor[]} visitors The tablet is the writer's second device. */
async function story([writer, reader, tablet]) {
  await writer.signUp("writer", PASSWORD);
  await reader.enter("Sign up", "Writer", "another password");
  await reader.seeProblem("This name is taken.");
  await shoot(reader, "entrance");
  await reader.signUp("reader", PASSWORD);
  await writer.search("nobody");
  await writer.seeProblem("Nobody has this name.");
  await writer.send("reader", "Lunch at noon?");
  await reader.seeText("writer", "Lunch at noon?");
  await writer.seeTick("reader", "Lunch at noon?");
  await reader.send("writer", MARKUP);
  await writer.seeText("reader", MARKUP);
  await shoot(writer, "conversation");

  await tablet.enter("Sign in", "writer", "a wrong password");
  await tablet.seeProblem("The name or the password is wrong.");
  await tablet.signIn("writer", PASSWORD);
  await tablet.seeText("reader", MARKUP);
  assert.deepEqual(await tablet.texts("reader"), ["Lunch at noon?", MARKUP]);
  const { userid, username } = await loginOf(writer);
  assert.equal((await usernamesOf(userid)).length, 2);

  // A restore from an older backup removes a login in the same way.
  assert.ok((await callBroker("DELETE", `users/${username}`)).ok);
  await writer.send("reader", "Still here.");
  await reader.seeText("writer", "Still here.");
  await writer.page.reload();
  await writer.seeText("reader", "Still here.");
  assert.deepEqual(await writer.texts("reader"), ["Lunch at noon?", MARKUP, "Still here."]);

  const otherTab = new Visitor(await tablet.page.context().newPage());
  await otherTab.page.goto(baseUrl);
  await otherTab.seeText("reader", "Still here.");
  await tablet.signOut();
  await otherTab.seeEntrance();
  await expectNoData(tablet);
  assert.deepEqual(await usernamesOf(userid), [username]);

  await tablet.signIn("writer", PASSWORD);
  await writer.erase("a wrong password");
  await writer.seeProblem("The password is wrong.");
  await writer.erase(PASSWORD);
  await expectNoData(writer);
  await expectNoData(tablet);
  assert.deepEqual(await usernamesOf(userid), []);
  await reader.send("writer", "Gone?");
  await reader.card("writer").getByText("refused:").waitFor();

  await writer.signUp("writer", "a new password");
  assert.notEqual((await loginOf(writer)).userid, userid);
  await reader.page.reload();
  await writer.send("reader", "A new start.");
  await reader.seeText("writer", "A new start.");
  assert.deepEqual(await reader.texts("writer"), ["A new start."]);
}

async function main() {
  const args = ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*", "--no-proxy-server"];
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
  try {
    const open = () => Visitor.open(browser, baseUrl, { viewport: { width: 390, height: 640 } });
    const visitors = [await open(), await open(), await open()];
    await story(visitors);
    for (const { problems } of visitors) assert.deepEqual(problems, []);
  } finally {
    await browser.close();
  }
}

main();
