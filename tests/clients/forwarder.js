// A TCP forwarder between a client and the broker, which a test can cut or point at another node.
'use strict'

const { once } = require('node:events')
const net = require('node:net')
const { pipeline } = require('node:stream')

class Forwarder {
  /** @type {string | undefined} HOST:PORT. Without it, each connection is closed at once. */
  #target
  /** @type {Set<net.Socket>} */
  #sockets = new Set()
  /** Its own HOST:PORT. */
  address = ''
  /** @type {Buffer | undefined} The first bytes from the broker on the latest connection. */
  response

  static async start () {
    const forwarder = new Forwarder()
    const server = net.createServer({ noDelay: true }, (client) => forwarder.#forward(client)).listen(0, '127.0.0.1')
    await once(server, 'listening')
    forwarder.address = `127.0.0.1:${server.address().port}`
    return forwarder
  }

  /**
   * Cuts all connections, and sends later ones to this address.
   * @param {string | undefined} target
   */
  switchTo (target) {
    this.#target = target
    for (const socket of this.#sockets) socket.destroy()
  }

  /** @param {net.Socket} client */
  #forward (client) {
    if (!this.#target) return void client.destroy()
    const [host, port] = this.#target.split(':')
    const node = net.connect({ host, port: Number(port), noDelay: true })
    this.#sockets.add(client)
    node.once('data', (bytes) => { this.response = bytes })
    pipeline(client, node, client, () => {
      this.#sockets.delete(client)
      client.destroy()
      node.destroy()
    })
  }
}

module.exports = { Forwarder }
