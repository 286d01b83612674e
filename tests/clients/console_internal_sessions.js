// Pages through the sessions of a node with an HTTP group. The console's tests start the node and set SETUP.
'use strict'

const assert = require('node:assert/strict')
const { chromium } = require('playwright-core')

const setup = JSON.parse(process.env.SETUP)
const PAGE_SIZE = 50

/** Follows "Next page" to the end, and compares the client ids on each page. */
async function expectPages (page, clientIds) {
  const results = page.getByRole('region', { name: 'Results', exact: true })
  const next = results.getByRole('link', { name: 'Next page' })
  for (let start = 0; start < clientIds.length; start += PAGE_SIZE) {
    if (start > 0) await next.click()
    const expected = clientIds.slice(start, start + PAGE_SIZE)
    await results.getByRole('link', { name: expected.at(-1), exact: true }).waitFor()
    assert.deepEqual(await results.locator('td:first-child').allTextContents(), expected)
  }
  assert.equal(await next.count(), 0)
}

async function check (page) {
  const { devices, internal } = setup
  await page.goto(`${setup.api}/console`)
  await page.getByLabel('API token').fill(setup.token)
  await page.keyboard.press('Enter')
  await page.locator('.totals').getByText(`sessions: ${devices.length}`, { exact: true }).waitFor()
  await page.getByRole('region', { name: 'Clients' }).getByText(`sessions: ${devices.length}`).waitFor()

  await page.getByRole('link', { name: 'Sessions', exact: true }).click()
  await expectPages(page, devices)

  await page.getByLabel('Show internal sessions').check()
  await page.getByRole('button', { name: 'Search' }).click()
  await page.getByText('internal', { exact: true }).first().waitFor()
  await page.screenshot({ path: setup.screenshot })
  await expectPages(page, [...devices, ...internal].sort())

  await page.getByLabel('Show internal sessions').uncheck()
  await page.getByLabel('Client id starts with').fill('$bridge/')
  await page.getByRole('button', { name: 'Search' }).click()
  await expectPages(page, internal.toSorted())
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
