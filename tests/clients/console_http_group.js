// Opens the console's page of an HTTP group. tests/e2e/admin/operations/console.rs starts the node and sets SETUP.
'use strict'

const assert = require('node:assert/strict')
const { chromium } = require('playwright-core')

const setup = JSON.parse(process.env.SETUP)

async function check (page) {
  await page.goto(`${setup.api}/console`)
  await page.getByLabel('API token').fill(setup.token)
  await page.keyboard.press('Enter')
  await page.getByRole('link', { name: 'Shared groups', exact: true }).click()
  await page.getByRole('link', { name: 'http+app', exact: true }).click()

  const backend = page.getByRole('region', { name: 'HTTP backend', exact: true })
  await backend.getByText(setup.origin, { exact: true }).waitFor()
  await backend.getByText(/^[\d,]+ ms$/).waitFor()
  await page.screenshot({ path: setup.screenshot, fullPage: true })
  assert.doesNotMatch(await page.content(), /49710|Time to acknowledge|private-value/)
}

async function main () {
  const args = [`--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE ${new URL(setup.api).hostname}`, '--no-proxy-server']
  const browser = await chromium.launch({ executablePath: setup.chromium, args })
  try {
    await check(await browser.newPage({ locale: 'en-GB' }))
  } finally {
    await browser.close()
  }
}

main()
