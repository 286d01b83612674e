// Operates a three-node cluster through the console of node 1, and saves a screenshot of every page.
// Devices connect to node 2. tests/e2e/admin/operations/console.rs starts the nodes and sets SETUP.
'use strict'

const assert = require('node:assert/strict')
const { once } = require('node:events')
const net = require('node:net')
const mqtt = require('mqtt')
const { chromium } = require('playwright-core')

const setup = JSON.parse(process.env.SETUP)
const MARKUP = '<img src=x onerror=alert(1)>'
const WAIT_MS = 30000
const DESKTOP = { width: 1280, height: 640 }
const PHONE = { width: 390, height: 640 }

let page
const see = (text, within = page) => within.getByText(text).first().waitFor()
const region = (name) => page.getByRole('region', { name, exact: true })
const press = (name, within = page) => within.getByRole('button', { name, exact: true }).click()
const follow = (name, within = page) => within.getByRole('link', { name, exact: true }).first().click()
const menuHeadings = () => page.getByRole('navigation').getByRole('heading').allTextContents()
const hasDialog = () => page.getByRole('dialog').isVisible()
const save = async (name) => page.screenshot({ path: `${setup.screenshots}/${name}.png`, fullPage: !await hasDialog() })
const next = (device, event) => once(device, event, { signal: AbortSignal.timeout(WAIT_MS) })

const connect = (clientId, options) => mqtt.connectAsync(setup.mqtt, {
  clientId,
  username: 'u1-token',
  password: 'u1-password',
  protocolVersion: 5,
  clean: false,
  reconnectPeriod: 0,
  properties: { sessionExpiryInterval: 600 },
  ...options
})

async function shoot (name) {
  await save(name)
  await page.setViewportSize(PHONE)
  await save(`${name}-narrow`)
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= PHONE.width, `${name} is wider than a phone`)
  const cutOff = await page.locator('section, dialog, .totals, .trace').evaluateAll((all) =>
    all.filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.ariaLabel ?? box.className))
  assert.deepEqual(cutOff, [], `${name} cuts content off`)
  await page.setViewportSize(DESKTOP)
}

async function post (path, body, status = 200) {
  const headers = { Authorization: `Bearer ${setup.token}`, 'Content-Type': 'application/json' }
  const response = await fetch(`${setup.api}/api/v1/${path}`, { method: 'POST', headers, body: JSON.stringify(body) })
  assert.equal(response.status, status, await response.text())
}

const publish = (messages) => post('publish', { messages })

// Sends the protocol header, Start-Ok, and Tune-Ok with Open, each after the broker's previous method.
async function connectAmqp () {
  const method = (id, fields) => `\x01\0\0\0\0\0${String.fromCharCode(fields.length + 4, 0, 10, 0, id)}${fields}\xce`
  const login = '\0u1-token\0u1-password'
  const startOk = method(11, `\0\0\0\0\x05PLAIN\0\0\0${String.fromCharCode(login.length)}${login}\x05en_US`)
  const open = method(31, '\0\x01\0\x02\0\0\0\0') + method(40, '\x01/\0\0')
  const socket = net.connect(setup.amqp)
  for (const request of ['AMQP\0\0\x09\x01', startOk, open]) {
    socket.write(request, 'latin1')
    await next(socket, 'data')
  }
  return socket
}

async function confirm (action, screenshot) {
  await press(action)
  await shoot(`confirm-${screenshot}`)
  await press(action, page.getByRole('dialog'))
}

async function signIn (token) {
  await page.getByLabel('API token').fill(token)
  await page.keyboard.press('Enter')
}

async function useMenu () {
  const group = (name) => page.getByRole('group', { name, exact: true })
  await group('Access').waitFor()
  assert.deepEqual(await menuHeadings(), ['Clients', 'Access', 'Queues', 'Messages', 'Broker'])
  assert.deepEqual(await group('Clients').getByRole('link').allTextContents(), ['Sessions', 'Stuck devices'])
  // On a phone, the menu stays closed until it is needed.
  await page.setViewportSize(PHONE)
  await group('Clients').waitFor({ state: 'hidden' })
  await press('Menu')
  await save('menu-narrow')
  await follow('Stuck devices', group('Clients'))
  await see('No stuck devices found.')
  await group('Clients').waitFor({ state: 'hidden' })
  await page.setViewportSize(DESKTOP)
}

async function createUserByKeyboard () {
  await follow('Built-in users')
  await see('No users found.')
  await page.keyboard.press('Tab')
  await page.keyboard.press('Enter')
  for (const text of ['u1-token', 'u1', 'u1-password']) {
    await page.keyboard.type(text)
    await page.keyboard.press('Tab')
  }
  await shoot('new-user')
  await page.keyboard.press('Enter')
  await see('No sessions found.')
}

async function findMistypedFilter (phone) {
  await follow('u1-phone')
  await see('This client has no subscriptions.')
  await press('Start trace')
  await see('tracing for')
  await phone.subscribeAsync('chat/u1/m/all', { qos: 1 })
  await assert.rejects(phone.subscribeAsync('presence/ul/#'))
  await see('presence/ul/#', region('Recent denials'))
  await see('+/u1/#', region('Recent denials'))
  await see('not authorized', region('Trace'))
  await shoot('session')
  await follow('Check')
  await press('Check')
  await see('Denied:')
  await see('+/u1/#')
  await shoot('acl')
  await page.goBack()
}

async function publishAndKick (phone) {
  await follow('Publish', region('Subscriptions'))
  await page.getByLabel('Payload').fill('hello')
  const [[topic, payload]] = await Promise.all([next(phone, 'message'), press('Publish')])
  assert.deepEqual([topic, String(payload)], ['chat/u1/m/all', 'hello'])
  await see('Published to the matching')
  await shoot('publish')
  await page.getByLabel('Topic').fill('chat/{userid}/m/all')
  await page.getByLabel('Room').fill('u1, nobody')
  const [[ownTopic]] = await Promise.all([next(phone, 'message'), press('Publish')])
  assert.equal(ownTopic, 'chat/u1/m/all')
  await see('these users have no subscription: nobody')
  await page.goBack()
  const [[packet]] = await Promise.all([next(phone, 'disconnect'), confirm('Kick', 'kick')])
  assert.equal(packet.reasonCode, 0x98)
  await see('kicked by an administrator')
  await follow('Sessions')
  await region('Results').getByText('offline').waitFor()
  await shoot('sessions')
  await page.getByLabel('State').selectOption('offline')
  await press('Search')
  await region('Results').getByText(MARKUP).waitFor({ state: 'detached' })
}

async function readAndPurgeQueue () {
  await publish(Array.from({ length: 12 }, (_, n) => ({ topic: 'chat/u1/m/all', payload: `${n} ${MARKUP}`, qos: 1 })))
  await follow('u1-phone')
  await see('1 to 10 of 12', region('Queued messages'))
  await follow('Next page')
  await see('11 to 12 of 12')
  await shoot('queue')
  await page.getByRole('button', { name: 'View' }).last().click()
  await see(`11 ${MARKUP}`, page.getByRole('dialog'))
  await shoot('payload')
  await press('Close')
  await confirm('Purge queue', 'purge')
  await see('Nothing is queued.')
  await publish(Array.from({ length: 3 }, () => ({ topic: 'chat/u1/m/all', payload: 'later', qos: 1 })))
  await see('The queue ends before this page.')
}

async function findBacklog () {
  const worker = await connect('u1-worker')
  await worker.subscribeAsync('$share/workers/jobs/u1/#', { qos: 1 })
  await worker.endAsync()
  await follow('Shared groups')
  await see('0 of 1 online')
  await publish(Array.from({ length: 7 }, (_, n) => ({ topic: 'jobs/u1/resize', payload: `job ${n}`, qos: 1 })))
  await region('Groups').getByText('7', { exact: true }).waitFor()
  await shoot('groups')
  await follow('Sessions')
  await follow('u1-worker')
  await press('Delete session')
  await shoot('confirm-session')
  await press('Cancel')
}

/** Needs the phone's three messages, and the group's seven later ones. */
async function rankQueues () {
  /** @param {string} list */
  const names = (list) => region(list).getByRole('link').allTextContents()
  await follow('Store usage')
  await see('refuses new messages', region('Use'))
  assert.deepEqual(await names('Largest queues'), ['workers/jobs/u1/#', 'u1-phone'])
  assert.deepEqual(await names('Oldest queues'), ['u1-phone', 'workers/jobs/u1/#'])
  assert.ok((await names('Users who hold most')).includes('u1'))
  await shoot('store')
  await follow('u1-phone', region('Oldest queues'))
  await see('1 to 3 of 3', region('Queued messages'))
}

/** @param {import('mqtt').MqttClient} device */
async function discardDelayed (device) {
  /** @param {string} username */
  const search = async (username) => {
    await page.getByLabel('Username').fill(username)
    await press('Search')
  }
  await device.publishAsync('$delayed/7200/chatsync', 'x'.repeat(2048), { qos: 1 })
  await device.publishAsync('$delayed/3600/chatsync', 'sooner', { qos: 1 })
  await follow('Store usage')
  await follow('2', region('Use'))
  await search('nobody')
  await see('No delayed messages found.')
  await search('u1-token')
  await see('chatsync', region('Results'))
  await shoot('delayed')
  // The message that is due first comes first.
  const buttons = region('Results').getByRole('button', { name: 'Discard' })
  await buttons.first().click()
  await shoot('confirm-delayed')
  await press('Discard', page.getByRole('dialog'))
  await buttons.nth(1).waitFor({ state: 'detached' })
  await see('KiB', region('Results'))
}

async function readAndPurgeBacklog () {
  await follow('Shared groups')
  await follow('workers')
  await see('1 to 7 of 7', region('Queued messages'))
  await see('u1-worker', region('Members'))
  await shoot('group')
  await page.getByRole('button', { name: 'View' }).last().click()
  await see('job 6', page.getByRole('dialog'))
  await press('Close')
  await confirm('Purge queue', 'group-purge')
  await see('Nothing is queued.')
  await follow('Shared groups')
  await region('Groups').getByText('0', { exact: true }).waitFor()
  await warnOfEndingGroup()
  await declareAndDeleteGroup()
}

async function warnOfEndingGroup () {
  await follow('Built-in users')
  await follow('u1-token')
  await press('Disable')
  await see('The group workers/jobs/u1/# ends with these sessions', page.getByRole('dialog'))
  await shoot('confirm-ending-group')
  await press('Cancel')
}

async function declareAndDeleteGroup () {
  await follow('Shared groups')
  await press('Declare group')
  await page.getByLabel('NAME/FILTER').fill('archive/old/#')
  await page.getByLabel('beyond this number').fill('500')
  await press('Declare', page.getByRole('dialog'))
  await see('500', region('Declaration'))
  await shoot('declared-group')
  await shortenGroup()
  await confirm('Delete group', 'group-delete')
  await see('workers', region('Groups'))
  await page.goBack()
  await see('has ended', region('No such group'))
  await shoot('ended-group')
  await confirm('Clear its reports', 'ended-group-clear')
  await follow('workers')
}

async function shortenGroup () {
  await publish(Array.from({ length: 3 }, () => ({ topic: 'old/news', payload: 'old', qos: 1 })))
  await press('Edit')
  await page.getByLabel('beyond this number').fill('1')
  await page.getByLabel('after this many seconds').fill('600')
  await press('Declare', page.getByRole('dialog'))
  await see('deletes the oldest 2 of the 3 waiting messages. In 10 min, this age deletes', page.getByRole('dialog'))
  await see('1 to 3 of 3', region('Queued messages'))
  await press('Declare', page.getByRole('dialog'))
  await see('1 to 1 of 1', region('Queued messages'))
}

async function operateWorkQueue () {
  await declareWorkQueue()
  const login = { username: 'backend', password: 'backend-password' }
  await post('users', { ...login, userid: 'backend', superuser: true }, 201)
  // It fails every message until it is repaired.
  const worker = await connect('backend-worker', {
    ...login,
    customHandleAcks: (topic, payload, packet, respond) => respond(worker.isRepaired ? 0 : 0x80)
  })
  await worker.subscribeAsync('$share/tasks/tasks/#', { qos: 1 })
  await publish(Array.from({ length: 13 }, (_, n) => ({ topic: `tasks/${n}/${MARKUP}`, payload: `${n} ${MARKUP}`, qos: 1 })))
  await resumeAndEmptyLane()
  await inspectAndParkFailing()
  await readParkedWithoutRights()
  await retryAndDeleteParked(worker)
  await worker.endAsync()
  await press('Edit')
  await page.getByRole('checkbox', { name: 'Work queue' }).uncheck()
  await press('Declare', page.getByRole('dialog'))
  await see('A plain group keeps no order', page.getByRole('dialog'))
  await press('Declare', page.getByRole('dialog'))
  await region('Work queue').waitFor({ state: 'detached' })
}

async function declareWorkQueue () {
  const toggle = page.getByRole('checkbox', { name: 'Work queue' })
  const openForm = async () => {
    await follow('Shared groups')
    await press('Declare group')
    await page.getByLabel('NAME/FILTER').fill('tasks/tasks/#')
    await toggle.check()
  }
  await openForm()
  await page.getByLabel('has to acknowledge').fill('90')
  await shoot('declare-work-queue')
  await press('Declare', page.getByRole('dialog'))
  await see('90 s', region('Work queue'))

  // A second declaration under that name resets nothing, with or without the tick.
  await openForm()
  await press('Declare', page.getByRole('dialog'))
  await see("replaces the work queue's settings: ordered, 90 s", page.getByRole('dialog'))
  await toggle.uncheck()
  await press('Declare', page.getByRole('dialog'))
  await see('90 s', region('Work queue'))
}

const task = (list, n) => region(list).getByRole('row').filter({ hasText: `tasks/${n}/${MARKUP}` })

async function confirmIn (within, action) {
  await press(action, within)
  await press(action, page.getByRole('dialog'))
  await page.getByRole('dialog').waitFor({ state: 'detached' })
}

async function resumeAndEmptyLane () {
  const list = 'Waiting senders'
  await publish([{ topic: `tasks/13/${MARKUP}`, payload: 'unwanted', qos: 1 }])
  await see('1 to 10 of 14', region('Failing messages'))
  await confirmIn(region(list), 'Resume all')
  // The lanes are sorted by a hash, and the second page has the rest.
  const isOnFirstPage = await task(list, 13).count() > 0
  if (!isOnFirstPage) await follow('Next page', region(list))
  await confirmIn(task(list, 13), 'Empty')
  await task(list, 13).waitFor({ state: 'detached' })
}

async function inspectAndParkFailing () {
  const list = 'Failing messages'
  await see('1 to 10 of 13', region(list))
  await see('0x80', task(list, 0))
  await follow('Next page', region(list))
  await press('View', task(list, 11))
  await see(`11 ${MARKUP}`, page.getByRole('dialog'))
  await press('Close')
  await shoot('work-queue')
  await confirmIn(task(list, 11), 'Delete')
  await see('11 to 12 of 12', region(list))
  await task(list, 12).waitFor()
  await confirmIn(region(list), 'Retry all')
  await press('Edit')
  await page.getByLabel('is parked').fill('1')
  await press('Declare', page.getByRole('dialog'))
  // A message is parked at its next failure, which can be 30 s away.
  await region('Parked messages').getByText('1 to 10 of 12').waitFor({ timeout: 2 * WAIT_MS })
  await see('90 s', region('Work queue'))
}

async function readParkedWithoutRights () {
  await press('Sign out')
  await signIn(setup.readToken)
  await see('0x80', region('Parked messages'))
  assert.deepEqual(await page.getByRole('button').allTextContents(), ['Sign out'])
  await press('Sign out')
  await signIn(setup.token)
}

async function retryAndDeleteParked (worker) {
  const list = 'Parked messages'
  await follow('Shared groups')
  await see('0 failing, 12 parked', region('Groups'))
  await follow('tasks')
  worker.isRepaired = true
  const [[topic]] = await Promise.all([next(worker, 'message'), confirmIn(task(list, 3), 'Retry')])
  assert.equal(topic, `tasks/3/${MARKUP}`)
  await see('1 to 10 of 11', region(list))
  // The message counts as failing until its acknowledgement is committed.
  await region('Failing messages').waitFor({ state: 'detached' })
  await confirm('Delete all', 'parked-delete')
  await see('Nothing is queued.')
}

async function purgeAndDeleteAmqpQueue () {
  await publish(Array.from({ length: 4 }, () => ({ topic: 'status/u1/battery', payload: 'low', qos: 1 })))
  await follow('AMQP queues')
  await region('Queues').getByText('4', { exact: true }).waitFor()
  await shoot('amqp-queues')
  await follow('Overview')
  await see('has no consumer. It holds 4 messages', region('Problems'))
  await see('critical', region('Problems'))
  await shoot('problems')
  await region('Problems').getByRole('link').click()
  await see('1 to 4 of 4', region('Queued messages'))
  await see('No. At a limit', region('Can it drop messages?'))
  await see('status.*.#', region('Bindings'))
  await shoot('amqp-queue')
  await confirm('Purge queue', 'amqp-purge')
  await see('0 B', region('Messages'))
  await confirm('Delete queue', 'amqp-delete')
  await see('There are no AMQP queues.')
}

async function deleteAmqpExchange () {
  await follow('AMQP exchanges')
  await see('amq.fanout', region('Exchanges'))
  await shoot('amqp-exchanges')
  await follow('amq.topic', region('Exchanges'))
  await follow('device-status', region('Outgoing bindings'))
  await see('status.#', region('Incoming bindings'))
  await shoot('amqp-exchange')
  await confirm('Delete exchange', 'amqp-exchange-delete')
  await follow('amq.topic', region('Exchanges'))
  await see('None.', region('Outgoing bindings'))
}

async function kickAmqpConnection () {
  const socket = await connectAmqp()
  await follow('Sessions')
  await see('AMQP 0-9-1', region('Results'))
  await shoot('sessions-amqp')
  await page.getByRole('link', { name: /^amqp-/ }).click()
  await see('Unacknowledged', region('AMQP connection'))
  await shoot('amqp-connection')
  await Promise.all([next(socket, 'data'), confirm('Kick', 'amqp-kick')])
  socket.destroy()
  await region('Results').waitFor()
}

async function showImportedUser () {
  const own = '^(amq\\.topic|mqtt-subscription-.*)$'
  const topics = [{ exchange: 'amq.topic', write: '^updates$', read: '^[^.]+\\.b3216fdaeeb975729fae923d\\.|^fanout\\.' }]
  const profile = { resources: { configure: own, write: own, read: own }, topics }
  const name = 'token-3f2b8c1e-7a54-4d09-b6e3-91c0d5a8f427'
  await post('import/rabbitmq', { apply: { dry_run: false, vhost: '/', users: [{ name, password: 'keep', profile }] } })
  await follow('Built-in users')
  await follow(name)
  await see('^updates$', region('Account'))
  await shoot('imported-user')
}

async function pageAndDeleteRetained () {
  await publish(Array.from({ length: 53 }, (_, n) => ({ topic: `state/${10 + n}`, payload: MARKUP, retain: true })))
  await follow('Retained messages')
  await follow('Next page')
  await see('First page')
  await shoot('retained')
  await follow('state/62')
  await see(MARKUP)
  await shoot('retained-message')
  await confirm('Delete', 'retained')
  await page.getByLabel('Topic filter').fill('state/62')
  await press('Search')
  await see('No retained messages found.')
}

async function watchTrafficAndKillNode (device) {
  await device.subscribeAsync('fanout/news')
  await follow('Overview')
  await see('3 of 3')
  assert.ok(await page.locator('polyline').first().evaluate((line) => line.points.length) > 1, 'the charts start empty')
  const deadline = Date.now() + WAIT_MS
  while (!await page.getByText(/sent: [1-9]/).isVisible()) {
    assert.ok(Date.now() < deadline, 'the chart shows no traffic')
    await publish(['fanout/news', 'unread'].map((topic) => ({ topic, payload: 'x' })))
  }
  // Three messages wait for the phone, and seven in the shared group.
  await see('queued: 10', region('Queues'))
  await see('refused: 0', region('Refusals per second'))
  await see(/node 3: \d+ MiB/, region('Memory'))
  await shoot('overview')
  process.kill(setup.node3Pid, 'SIGKILL')
  await see('Node 3 does not respond')
  await follow('Cluster and plugins')
  await see('ciqadamq-rest')
  await see('unreachable', region('Nodes'))
  await shoot('cluster')
}

async function editUser () {
  await follow('Built-in users')
  await see('enabled', region('Results'))
  await shoot('users')
  await follow('u1-token')
  await press('Edit')
  await page.getByLabel('Admin:').check()
  await press('Save')
  await see('admin', region('Account'))
}

async function browseReadOnly () {
  await press('Sign out')
  await signIn(setup.readToken)
  await see('enabled', region('Account'))
  assert.deepEqual(await page.getByRole('button').allTextContents(), ['Sign out', 'Start trace'])
  await shoot('read-only')
  await press('Sign out')
  await browseWithScopes()
  await signIn(setup.token)
}

async function browseWithScopes () {
  const menu = () => page.getByRole('navigation').getByRole('link').allTextContents()
  await signIn(setup.usersToken)
  await see('enabled', region('Account'))
  assert.deepEqual(await menu(), ['Built-in users', 'Bans and logouts', 'API reference'])
  assert.deepEqual(await menuHeadings(), ['Access'])
  // This user is an admin.
  await press('Edit')
  await page.getByLabel('New password').fill('chosen')
  await press('Save')
  await page.getByText('that needs the scope `admin`').waitFor()
  await press('Cancel')
  await press('Sign out')
  await signIn(setup.publishToken)
  await see('This page needs a token with the scope read or users.')
  assert.deepEqual(await menu(), ['Publish', 'API reference'])
  await press('Sign out')
}

async function disableAndDeleteUser () {
  await follow('Built-in users')
  await follow('u1-token')
  await confirm('Disable', 'disable')
  await see('disabled', region('Account'))
  await confirm('Enable', 'enable')
  await see('enabled', region('Account'))
  await press('Delete')
  // The focus is on Cancel.
  await page.keyboard.press('Enter')
  await confirm('Delete', 'user')
  await see('No users found.')
  await page.goBack()
  await see('no such user')
  await shoot('missing-user')
}

async function logOutBanAndEraseExternalUser () {
  const login = { username: 'u2', password: setup.externalToken }
  const device = await connect('u2-phone', login)
  await follow('Sessions')
  await follow('u2')
  await see('external user', region('Account'))
  await see('online', region('Presence'))
  await shoot('external-user')
  await follow('u2', region('Account'))
  await see('not banned', region('Access'))
  await see('u2-phone', region('Devices'))
  await see('u2-phone', region('Recent logins'))
  await shoot('person')
  await Promise.all([next(device, 'disconnect'), confirm('Log out', 'logout')])
  await see('No sessions found.')
  await assert.rejects(connect('u2-phone', login))
  await confirm('Ban', 'ban')
  await page.getByRole('dialog').waitFor({ state: 'detached' })
  await confirm('Erase', 'erase')
  await see('unknown', region('Presence'))
  await follow('Bans and logouts')
  await see('u2', region('Bans'))
  await shoot('bans')
  await page.getByLabel('User id').fill('u2')
  await press('Open')
  await confirm('Lift ban', 'lift-ban')
  await see('not banned', region('Access'))
  // The token has no iat.
  await assert.rejects(connect('u2-phone', login))
  await confirm('Clear logout', 'clear-logout')
  await see('none', region('Access'))
  await (await connect('u2-phone', login)).endAsync()
}

async function openPerson (userid) {
  await follow('Bans and logouts')
  await page.getByLabel('User id').fill(userid)
  await press('Open')
}

async function mistakeLoginNameAndBanUser () {
  await openPerson('u1-token')
  await press('Erase')
  await see('u1-token is a login name with the user id u1.', page.getByRole('dialog'))
  await see('No user and no session has the user id u1-token.', page.getByRole('dialog'))
  await shoot('erase-login-name')
  await press('Cancel')
  await openPerson('u1')
  await confirm('Ban', 'ban-user')
  await page.getByRole('dialog').waitFor({ state: 'detached' })
  await follow('List them')
  await see('banned', region('Results'))
  await follow('u1', region('Results'))
  await confirm('Lift ban', 'lift-ban-of-user')
  await see('not banned', region('Access'))
}

async function changePasswordAndKeepQueue () {
  await follow('Built-in users')
  await follow('u1-token')
  await press('Edit')
  await page.getByLabel('New password').fill('rotated-password')
  await page.getByLabel('Keep the sessions').check()
  await shoot('edit-user')
  await press('Save')
  await region('Presence').getByText('offline').waitFor()
  await follow('u1-phone')
  await see('1 to 3 of 3', region('Queued messages'))
}

/** A client whose id is markup repeats a reserved packet type. */
async function findStuckDevice () {
  const clientId = `stuck ${MARKUP}`
  await follow('Stuck devices')
  await see('No stuck devices found.')
  for (let count = 0; count < 5; count++) {
    const device = await connect(clientId, { clean: true, properties: {} })
    device.stream.write(Buffer.from([0, 0]))
    await next(device, 'close')
  }
  await see('5 times for one protocol error', region('Results'))
  assert.equal(await page.locator('main img').count(), 0)
  await shoot('stuck')
  await follow(clientId)
  await see('This device is stuck.')
}

async function readRequestSchemas () {
  await follow('API reference')
  await page.getByLabel('Token').fill(setup.token)
  await press('Load')
  await see('/api/v1/publish')
  const withBody = { has: page.getByText(/^(POST|PUT|PATCH)$/), hasNotText: /\/logout|\/failed\/retry|\/lanes\/resume/ }
  for (const operation of await page.locator('details', withBody).all()) {
    await operation.locator('summary').click()
    await see('Request body', operation)
  }
  await page.getByRole('row', { name: /^password yes string/ }).first().waitFor()
  await see('default utf8')
  await shoot('openapi')
}

async function story () {
  await page.goto(setup.api)
  await signIn('not-the-right-token')
  await see('the token is wrong')
  await shoot('sign-in')
  await signIn(setup.token)
  await useMenu()
  await createUserByKeyboard()
  const [phone, hostile] = [await connect('u1-phone'), await connect(MARKUP)]
  await see(MARKUP, region('Devices'))
  assert.equal(await page.locator('main img').count(), 0)
  await assert.rejects(connect('u1-tablet', { password: 'outdated' }))
  await see('u1-tablet', region('Failed logins'))
  await region('Presence').getByText('2', { exact: true }).waitFor()
  await shoot('user')
  await findMistypedFilter(phone)
  await publishAndKick(phone)
  await readAndPurgeQueue()
  await findBacklog()
  await rankQueues()
  await purgeAndDeleteAmqpQueue()
  await deleteAmqpExchange()
  await kickAmqpConnection()
  await pageAndDeleteRetained()
  await findStuckDevice()
  await editUser()
  await browseReadOnly()
  await watchTrafficAndKillNode(hostile)
  await readAndPurgeBacklog()
  await discardDelayed(hostile)
  await changePasswordAndKeepQueue()
  await mistakeLoginNameAndBanUser()
  await disableAndDeleteUser()
  await logOutBanAndEraseExternalUser()
  await showImportedUser()
  await operateWorkQueue()
  await readRequestSchemas()
}

async function main () {
  const args = [`--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE ${new URL(setup.api).hostname}`, '--no-proxy-server']
  const browser = await chromium.launch({ executablePath: setup.chromium, args })
  const problems = []
  page = await browser.newPage({ viewport: DESKTOP, locale: 'en-GB' })
  page.setDefaultTimeout(WAIT_MS)
  page.on('pageerror', (error) => problems.push(error))
  page.on('dialog', (dialog) => problems.push(`alert: ${dialog.message()}`))
  page.on('console', (message) => /Content.Security.Policy|Trusted/.test(message.text()) && problems.push(message.text()))
  page.on('request', (request) => request.url().startsWith(setup.api) || problems.push(request.url()))
  await story().catch((error) => {
    problems.push(error)
    return save('failure')
  })
  await browser.close()
  problems.forEach((problem) => console.error(problem))
  process.exit(problems.length ? 1 : 0)
}

main()
