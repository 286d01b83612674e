// Starts examples/chat in the working directory, chats through its page, and saves screenshots. tests/e2e/backends/chat/example.rs sets the environment.
// tests/e2e/deploying/init/chat.rs gives two shell commands: one starts another backend, and one purges u2-laptop's queue.
'use strict'

const assert = require('node:assert/strict')
const { execSync, spawn } = require('node:child_process')
const { on, once } = require('node:events')
const readline = require('node:readline')
const { chromium } = require('playwright-core')

const MARKUP = '<img src=x onerror=alert(1)>'
const WAIT_MS = 30000
const TOTAL_MS = 420000
// As in examples/chat/start.js.
const QUEUE_LENGTH = 10
// As in examples/chat-http/history.py.
const PAGE_TEXTS = 50
// Both backends refuse a text of this length.
const TOO_LONG = 100001
const DESKTOP = { width: 1280, height: 560 }
const PHONE = { width: 390, height: 640 }

const [otherBackend, purge] = process.argv.slice(2)
const [program, ...words] = otherBackend
  ? ['sh', '-c', `exec ${otherBackend}`]
  : [process.execPath, 'examples/chat/start.js']
const example = spawn(program, words, {
  env: { ...process.env, PORT: '0', PUSH_WAIT_SECS: '1' },
  stdio: ['ignore', 'pipe', 'inherit']
})
const exited = once(example, 'exit')
const lines = on(readline.createInterface(example.stdout), 'line', { signal: AbortSignal.timeout(TOTAL_MS), close: ['close'] })

/** @type {string[]} The lines that `printed` has read. */
const output = []
/** @param {string} line */
const isRefusal = (line) => line.startsWith('push refused')

let page
const device = (name) => page.getByRole('region', { name })
const see = (name, text) => device(name).getByText(text, { exact: true }).waitFor()
const press = (name, button) => device(name).getByRole('button', { name: button, exact: true }).click()
/** @type {(name: string, text: string) => import('playwright-core').Locator} */
const item = (name, text) => device(name).getByText(text, { exact: true }).locator('..')
/** @type {(name: string, text: string) => import('playwright-core').Locator} */
const tick = (name, text) => item(name, text).getByRole('img', { name: 'delivered' })
/** @type {(name: string) => Promise<string[]>} */
const texts = (name) => device(name).locator('li p').allTextContents()

/** The next line of the example's output that starts with `prefix`, without it. */
async function printed (prefix) {
  for (;;) {
    const { value, done } = await lines.next()
    assert.ok(!done, `the example ended before it printed "${prefix}"`)
    output.push(value[0])
    if (value[0].startsWith(prefix)) return value[0].slice(prefix.length)
  }
}

async function send (name, text) {
  await device(name).getByRole('textbox').fill(text)
  await press(name, 'Send')
  await see(name, text)
}

async function shoot (name) {
  if (!process.env.SCREENSHOTS) return
  const save = (file) => page.screenshot({ path: `${process.env.SCREENSHOTS}/${file}.png`, fullPage: true })
  await save(name)
  await page.setViewportSize(PHONE)
  await save(`${name}-narrow`)
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= PHONE.width, `${name} is wider than a phone`)
  await page.setViewportSize(DESKTOP)
}

/** Needs u2's laptop to be disconnected. */
async function freezeAndThaw () {
  await press('u2-phone', 'Freeze')
  await send('u1-phone', 'Still awake?')
  // A slow machine can let earlier messages time out too.
  await printed('push to u2 (timeout): u1 wrote "Still awake?"')
  await see('u1-phone', 'u2 is online')
  assert.ok(!(await texts('u2-phone')).includes('Still awake?'), 'a frozen device has read a message')
  assert.equal(await tick('u1-phone', 'Still awake?').count(), 0)
  await shoot('frozen')
  await press('u2-phone', 'Thaw')
  await see('u2-phone', 'Still awake?')
  await tick('u1-phone', 'Still awake?').waitFor()
}

/**
 * The device has all that u2's phone has, in the same order.
 * @param {string} oldestLost
 */
async function expectLaptopToCatchUp (oldestLost) {
  const expected = await texts('u2-phone')
  await press('u2-laptop', 'Connect')
  await see('u2-laptop', oldestLost)
  assert.deepEqual(await texts('u2-laptop'), expected)
}

/** @param {number} count */
async function sendNumbers (count) {
  await device('u1-phone').getByRole('textbox').evaluate((input, count) => {
    for (let number = 1; number <= count; number++) {
      input.value = `Number ${number}`
      input.form.requestSubmit()
    }
  }, count)
  // The outbox sends one text at a time, so each deadline covers only a few.
  for (let number = 5; number < count; number += 5) await see('u2-phone', `Number ${number}`)
  await see('u2-phone', `Number ${count}`)
}

async function showRefusal () {
  await device('u1-phone').getByRole('textbox').fill('long '.repeat(TOO_LONG).slice(0, TOO_LONG))
  await press('u1-phone', 'Send')
  await device('u1-phone').getByText(/^refused: the text must be a string of at most \d+ characters$/).waitFor()
  await shoot('refused')
}

async function writeToRoom () {
  await device('u1-phone').getByRole('textbox').fill('Hello, all.')
  await press('u1-phone', 'Room')
  for (const name of ['u1-phone', 'u1-laptop', 'u2-phone', 'u2-laptop']) await see(name, 'u1 in lobby: Hello, all.')
  assert.equal(await printed('push to u3 (no_session): '), 'u1 wrote "Hello, all."')
  await shoot('room')
}

/** Leaves u2's laptop disconnected. */
async function chat () {
  const response = await page.goto(await printed('chat: '))
  assert.match(response.headers()['content-security-policy'], /^default-src 'self';/)
  await see('u1-phone', 'u2 is online')
  await see('u2-phone', 'u1 is online')
  await send('u1-phone', 'Lunch at noon?')
  for (const name of ['u1-laptop', 'u2-phone', 'u2-laptop']) await see(name, 'Lunch at noon?')
  for (const name of ['u1-phone', 'u1-laptop']) await tick(name, 'Lunch at noon?').waitFor()
  await send('u2-laptop', 'Gladly.')
  await see('u1-phone', 'Gladly.')
  assert.deepEqual(await device('u1-phone').locator('.own p').allTextContents(), ['Lunch at noon?'])

  await press('u2-phone', 'Disconnect')
  await send('u1-laptop', 'One device is enough.')
  await see('u2-laptop', 'One device is enough.')
  await press('u2-laptop', 'Disconnect')
  await see('u1-phone', 'u2 is offline')
  await send('u1-phone', 'Are you there?')
  assert.equal(await printed('push to u2 (offline): '), 'u1 wrote "Are you there?"')
  await tick('u1-phone', 'One device is enough.').waitFor()
  assert.equal(await tick('u1-phone', 'Are you there?').count(), 0)
  await item('u1-phone', 'Are you there?').getByText('sent').waitFor()
  await send('u2-phone', 'On my way.')
  await item('u2-phone', 'On my way.').getByText('pending').waitFor()
  await shoot('offline')

  await press('u2-phone', 'Connect')
  await see('u2-phone', 'Are you there?')
  await tick('u1-phone', 'Are you there?').waitFor()
  await tick('u2-phone', 'On my way.').waitFor()
  assert.deepEqual(await texts('u2-phone'), ['Lunch at noon?', 'Gladly.', 'One device is enough.', 'Are you there?', 'On my way.'])
  await see('u1-laptop', 'u2 is online')
  await see('u2-phone', 'u1 is online')
  await send('u2-phone', MARKUP)
  await see('u1-phone', MARKUP)
  await shoot('returned')
}

/** Needs the short queue, the short wait and the push service of examples/chat. */
async function fullStory () {
  await chat()
  await freezeAndThaw()
  // The laptop's queue overflows.
  await sendNumbers(QUEUE_LENGTH)
  await expectLaptopToCatchUp('Are you there?')
  await writeToRoom()
  await showRefusal()
  assert.deepEqual(output.filter(isRefusal), ['push refused for u2-old-phone: status 410'])
}

async function shortStory () {
  await chat()
  await sendNumbers(PAGE_TEXTS)
  execSync(purge)
  await expectLaptopToCatchUp('Are you there?')
  await writeToRoom()
  await showRefusal()
}

async function main () {
  const problems = []
  let browser
  try {
    const args = ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*', '--no-proxy-server']
    if (process.env.TRUSTED_KEY) args.push(`--ignore-certificate-errors-spki-list=${process.env.TRUSTED_KEY}`)
    browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args })
    page = await browser.newPage({ viewport: DESKTOP })
    page.setDefaultTimeout(WAIT_MS)
    page.on('pageerror', (error) => problems.push(error))
    page.on('dialog', (dialog) => problems.push(`alert: ${dialog.message()}`))
    await (otherBackend ? shortStory() : fullStory())
  } catch (error) {
    problems.push(error)
  }
  await browser?.close()
  example.kill('SIGINT')
  const [code] = await exited
  if (code !== 0) problems.push(`the example ended with ${code}`)
  problems.forEach((problem) => console.error(problem))
  process.exit(problems.length ? 1 : 0)
}

main()
