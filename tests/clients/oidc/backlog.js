// Sends numbered messages to `chatsync` with the guide's client. It reads the commands below, and prints a line after each.
// Usage: node backlog.js
'use strict'

const { once } = require('node:events')
const { createInterface } = require('node:readline')

const { connect, useToken, send } = require('./guide.js')

const outcomes = []
let client

// Stops the uplink after this many acknowledgements, as a bad network does.
function stall (count) {
  let remaining = Number(count)
  return new Promise((resolve) => client.on('packetreceive', ({ cmd }) => {
    if (cmd !== 'puback' || --remaining !== 0) return
    client.stream.cork()
    resolve()
  }))
}

// Lets the uplink go on, and waits for the outcome of every message.
async function finish () {
  client.stream.uncork()
  const failed = (await Promise.all(outcomes)).filter((isAcknowledged) => !isAcknowledged).length
  return `${outcomes.length - failed} acknowledged, ${failed} failed`
}

// Waits for a refused login, and returns its Reason Code.
async function refusal () {
  for (;;) {
    const [error] = await once(client, 'error')
    if (typeof error.code === 'number') return error.code
  }
}

const commands = {
  connect (url, sub, token) {
    client = connect(url, { clientId: 'phone', sub, token, filters: [`chat/${sub}/#`], decode: String }, { onMessage: console.warn })
  },
  send (count) {
    for (let sent = 0; sent < Number(count); sent++) {
      outcomes.push(send(client, 'chatsync', String(outcomes.length)).then(() => true, () => false))
    }
  },
  token: (token) => useToken(client, token),
  stall,
  refusal,
  finish
}

async function main () {
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...parameters] = line.split(' ')
    console.log(String(await commands[command](...parameters) ?? 'done'))
  }
  process.exit()
}

main()
