// Logs in at oidc-provider as alice, and publishes each message that it receives to `chatsync`. It uses the guide's client.
// Commands: `login` and `refresh` get a token, and print its key id. `connect URL` prints whether a session was present.
// Usage: node phone.js ISSUER
'use strict'

const { createHash, randomBytes } = require('node:crypto')
const { createInterface } = require('node:readline')

const guide = require('./guide.js')

const [issuer] = process.argv.slice(2)

const application = { client_id: 'phone', redirect_uri: 'https://app.invalid/callback' }
const cookies = new Map()
let client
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
async function connect (url) {
  if (client) {
    guide.useToken(client, tokens.access_token)
    const { hostname, port } = new URL(url)
    Object.assign(client.options, { hostname, host: hostname, port: Number(port), reconnectPeriod: 100 })
    client.stream.destroy()
  } else {
    const onMessage = (text) => { guide.send(client, 'chatsync', text).catch(console.warn) }
    client = guide.connect(url, { clientId: 'phone', sub: decode(1).sub, token: tokens.access_token, filters: ['chat/alice/#'], decode: String }, { onMessage })
  }
  const { sessionPresent } = await new Promise((resolve) => client.once('connect', resolve))
  await new Promise((resolve) => client.on('packetreceive', ({ cmd }) => cmd === 'suback' && resolve()))
  return sessionPresent ? 'resumed' : 'new'
}

const refresh = () => redeem({ grant_type: 'refresh_token', refresh_token: tokens.refresh_token })

async function main () {
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, argument] = line.split(' ')
    console.log(await { login, refresh, connect }[command](argument))
  }
  process.exit()
}

main()
