// Searches the built manual for configuration keys. xtask/tests/docs.rs names its first page and sets the environment.

const assert = require("node:assert/strict");
const { pathToFileURL } = require("node:url");
const { chromium } = require("playwright-core");

// Each query, the anchor of its entry, and a row of that entry.
const SEARCHES = [
  ["max_mqueue_len", "max_mqueue_len", ["mqtt.max_mqueue_len", "1000", "", "no", "leader's"]],
  ["limits.trusted_users", "trusted_users", ["limits.trusted_users", "[]", "", "yes", "yes"]],
  ["DB_URL", "url", ["db.url", '"sled://data/users"', "DB_URL", "no", "no"]],
];

async function main() {
  const args = ["--host-resolver-rules=MAP * ~NOTFOUND", "--no-proxy-server"];
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
  try {
    const page = await browser.newPage();
    page.setDefaultTimeout(120000);
    for (const [query, anchor, cells] of SEARCHES) {
      await page.goto(pathToFileURL(process.argv[2]).href);
      await page.getByRole("button", { name: "Toggle Searchbar" }).click();
      await page.getByRole("searchbox").fill(query);
      await page.getByRole("searchbox").press("End");
      await page.locator(`#mdbook-searchresults a[href*="configuration.html"][href$="#${anchor}"]`).click();
      const row = page.locator("h3:target ~ .table-wrapper tbody tr").first();
      await row.waitFor();
      assert.deepEqual(await row.locator("td").allTextContents(), cells);
    }
  } finally {
    await browser.close();
  }
}

main();
