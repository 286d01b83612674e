// Uses the sign-up page of examples/chat-http as a person does.

const WAIT_MS = 30_000;

/** One browser profile, which is one device. */
class Visitor {
  /** @type {string[]} The page's uncaught errors, dialogs and violations of its policy. */
  problems = [];

  /** @param {import("playwright-core").Page} page */
  constructor(page) {
    this.page = page;
    page.setDefaultTimeout(WAIT_MS);
    page.on("pageerror", (error) => this.problems.push(String(error)));
    page.on("dialog", (dialog) => this.problems.push(`dialog: ${dialog.message()}`));
    page.on("console", (line) => line.text().includes("Content Security Policy") && this.problems.push(line.text()));
  }

  /**
   * @param {import("playwright-core").Browser} browser
   * @param {string} baseUrl
   * @param {import("playwright-core").BrowserContextOptions} [options]
   */
  static async open(browser, baseUrl, options) {
    const context = await browser.newContext(options);
    const visitor = new Visitor(await context.newPage());
    await visitor.page.goto(baseUrl);
    return visitor;
  }

  /** @type {(name: string, password: string) => Promise<void>} Resolves when the device is connected. */
  async signUp(name, password) {
    await this.enter("Sign up", name, password);
    await this.seeState("connected");
  }

  /** @type {(name: string, password: string) => Promise<void>} Resolves when the device is connected. */
  async signIn(name, password) {
    await this.enter("Sign in", name, password);
    await this.seeState("connected");
  }

  async signOut() {
    await this.press("Sign out");
    await this.seeEntrance();
  }

  /** @param {string} password */
  async erase(password) {
    if (!(await this.page.getByLabel("Your password").isVisible())) {
      await this.page.getByText("Erase my account").click();
    }
    await this.page.getByLabel("Your password").fill(password);
    await this.press("Erase");
  }

  /** @type {(to: string, text: string) => Promise<void>} Resolves when the outbox has the text. */
  async send(to, text) {
    if (!(await this.card(to).isVisible())) await this.search(to);
    await this.card(to).getByRole("textbox").fill(text);
    await this.card(to).getByRole("button", { name: "Send" }).click();
    await this.seeText(to, text);
  }

  /** @type {(partner: string) => Promise<string[]>} The texts of a conversation, oldest first. */
  texts(partner) {
    return this.card(partner).locator("li p").allTextContents();
  }

  /** @type {(partner: string, text: string) => Promise<void>} */
  seeText(partner, text) {
    return this.card(partner).getByText(text, { exact: true }).waitFor();
  }

  /** @type {(partner: string, text: string) => Promise<void>} */
  seeTick(partner, text) {
    const item = this.card(partner).getByText(text, { exact: true }).locator("..");
    return item.getByRole("img", { name: "delivered" }).waitFor();
  }

  /** @param {import("ciqadamq-client").State} state */
  seeState(state) {
    return this.page.getByRole("status").getByText(state, { exact: true }).waitFor();
  }

  /** @param {string} text */
  seeProblem(text) {
    return this.page.getByRole("alert").getByText(text).waitFor();
  }

  seeEntrance() {
    return this.page.getByRole("button", { name: "Sign up" }).waitFor();
  }

  /** @type {(button: string, name: string, password: string) => Promise<void>} */
  async enter(button, name, password) {
    await this.page.getByLabel("Name", { exact: true }).fill(name);
    await this.page.getByLabel("Password", { exact: true }).fill(password);
    await this.press(button);
  }

  /** @param {string} name */
  async search(name) {
    await this.page.getByLabel("Write to").fill(name);
    await this.press("Open");
  }

  /** @param {string} name */
  press(name) {
    return this.page.getByRole("button", { name, exact: true }).click();
  }

  /** @param {string} partner */
  card(partner) {
    return this.page.getByRole("region", { name: partner, exact: true });
  }
}

module.exports = { Visitor };
