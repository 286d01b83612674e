// Sends numbered messages to `chatsync` with the guide's credentials. It reads the commands below, and prints a line after each.
// Usage: node backlog.js
'use strict'

const { EventEmitter, once } = require('node:events')
const { createInterface } = require('node:readline')

const { connect } = require('./guide.js')

const events = new EventEmitter()
const counts = { pending: 0, sent: 0, refused: 0 }
let total = 0
/** @type {import('ciqadamq-client').Client} */
let client
/** @type {string} */
let cachedToken
/** @type {string} The token that only a forced refresh gets. */
let providersToken

/** @param {{ forceRefresh: boolean }} request */
function getToken ({ forceRefresh }) {
  if (forceRefresh) cachedToken = providersToken
  return cachedToken
}

const commands = {
  connect (url, sub, token) {
    cachedToken = token
    providersToken = token
    client = connect(url, sub, getToken, {
      onStatus ({ status }) {
        counts[status] += 1
        events.emit('status')
      },
      onState: (state) => events.emit(state),
      onError: ({ code, reasonCode }) => events.emit(code, reasonCode)
    })
  },
  async send (count) {
    for (let sent = 0; sent < Number(count); sent++) await client.send('chatsync', { text: String(total++) })
  },
  // Waits until the client has connected with this token.
  async token (token) {
    providersToken = token
    client.resume()
    await once(events, 'connected')
  },
  // Waits for a refused or expired login, and returns its Reason Code.
  refusal: () => once(events, 'credentials'),
  async finish () {
    while (counts.sent + counts.refused < total) await once(events, 'status')
    return `${counts.sent} sent, ${counts.refused} refused`
  }
}

async function main () {
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...parameters] = line.split(' ')
    console.log(String(await commands[command](...parameters) ?? 'done'))
  }
  process.exit()
}

main()
