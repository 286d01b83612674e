// The client that docs/clients.md printed in version 2.7.0. Only this comment and the last line are added.

const mqtt = require('mqtt')

function connect ({ url, userid, username, password, clientId, sessionSecs = 30 * 24 * 3600 }, app) {
  const client = mqtt.connect(url, {
    clientId,
    username,
    password,
    protocolVersion: 5,
    clean: false,
    properties: { sessionExpiryInterval: sessionSecs },
    keepalive: 45,
    resubscribe: false,
    reconnectOnConnackError: true
  })
  // The session may have ended, so subscribe at each connection.
  client.on('connect', () => client.subscribe([`chat/${userid}/#`, '$session/epoch'], { qos: 1 }))
  client.on('message', (topic, payload) => {
    if (topic === '$session/epoch') app.onEpoch(payload.toString())
    else app.onMessage(JSON.parse(payload))
  })
  client.on('error', (error) => {
    console.warn(error.message)
    // The password is wrong, or the user may not connect.
    if (error.code === 0x86 || error.code === 0x87) client.end()
  })
  return client
}

// Resolves to the message's id when the broker has stored it. To keep the order, await it before you send the next.
async function send (client, userid, body) {
  const id = crypto.randomUUID()
  for (;;) {
    try {
      await client.publishAsync(`chatsync/${userid}`, JSON.stringify({ ...body, id }), { qos: 1 })
      return id
    } catch (error) {
      // The node has no quorum, the backend's queue is full, or the connection has ended.
      const isTemporary = error.code === 0x80 || error.code === 0x97 || error.message === 'Connection closed'
      if (!isTemporary) throw error
      await new Promise((resolve) => setTimeout(resolve, 1000))
    }
  }
}

module.exports = { connect, send }
