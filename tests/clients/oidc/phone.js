// Logs in at oidc-provider as alice, and publishes each message that it receives to `chatsync`. It uses the guide's credentials.
// Commands: `login` and `refresh` get a token, and print its key id. `connect HOST:PORT` prints whether a session was present.
// Usage: node phone.js ISSUER
'use strict'

const { createHash, randomBytes } = require('node:crypto')
const { EventEmitter, once } = require('node:events')
const { createInterface } = require('node:readline')

const { Forwarder } = require('../forwarder.js')
const guide = require('./guide.js')

const [issuer] = process.argv.slice(2)

const application = { client_id: 'phone', redirect_uri: 'https://app.invalid/callback' }
const cookies = new Map()
const states = new EventEmitter()
let balancer
let client
let token
let tokens

const decode = (part) => JSON.parse(Buffer.from(tokens.access_token.split('.')[part], 'base64url'))

// Sends a request as a browser does, and returns the target of its redirect.
async function visit (url, form) {
  const response = await fetch(url, {
    method: form ? 'POST' : 'GET',
    body: form && new URLSearchParams(form),
    headers: { cookie: [...cookies.values()].join('; ') },
    redirect: 'manual'
  })
  for (const cookie of response.headers.getSetCookie()) cookies.set(cookie.split('=')[0], cookie.split(';')[0])
  if (!response.headers.has('location')) throw new Error(await response.text())
  return new URL(response.headers.get('location'), issuer)
}

async function redeem (grant) {
  const body = new URLSearchParams({ ...application, ...grant })
  tokens = await (await fetch(`${issuer}/token`, { method: 'POST', body })).json()
  if (tokens.error) throw new Error(tokens.error_description)
  return decode(0).kid
}

// The authorization code flow with PKCE, through the provider's forms for the login and the consent.
async function login () {
  const verifier = randomBytes(32).toString('base64url')
  const query = new URLSearchParams({
    ...application,
    response_type: 'code',
    scope: 'openid chat',
    code_challenge: createHash('sha256').update(verifier).digest('base64url'),
    code_challenge_method: 'S256'
  })
  let page = await visit(`${issuer}/auth?${query}`)
  for (const form of [{ prompt: 'login', login: 'alice' }, { prompt: 'consent' }]) page = await visit(await visit(page, form))
  return redeem({ grant_type: 'authorization_code', code: page.searchParams.get('code'), code_verifier: verifier })
}

// A later call ends the connection as an expiry does, and changes the node as a load balancer does.
async function connect (address) {
  token = tokens.access_token
  balancer.switchTo(address)
  client ??= guide.connect(`mqtt://${balancer.address}`, decode(1).sub, () => token, {
    onMessage: (text) => client.send('chatsync', { text }),
    onState (state) {
      // The client would wait ever longer after such short connections.
      if (state === 'connecting') client.resume()
      states.emit(state)
    }
  })
  client.resume()
  await once(states, 'connected')
  // The third byte of a short CONNACK has the flag Session Present.
  return balancer.response[2] === 1 ? 'resumed' : 'new'
}

const refresh = () => redeem({ grant_type: 'refresh_token', refresh_token: tokens.refresh_token })

async function main () {
  balancer = await Forwarder.start()
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, argument] = line.split(' ')
    console.log(await { login, refresh, connect }[command](argument))
  }
  process.exit()
}

main()
