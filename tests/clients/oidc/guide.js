// Connects `ciqadamq-client` with the function of docs/oidc.md, as it is printed there.
'use strict'

const { readFileSync } = require('node:fs')
const { join } = require('node:path')
const { compileFunction } = require('node:vm')
const ciqadamq = require('ciqadamq-client')

const [, printed] = readFileSync(join(__dirname, '../../../docs/oidc.md'), 'utf8').match(/```js\n(.*?)```/s)
const tokenCredentials = compileFunction(`${printed}\nreturn tokenCredentials`)()

/**
 * The payloads are plain text, and `send` takes them as `{ text }`.
 * @param {string} url
 * @param {string} sub
 * @param {(request: { forceRefresh: boolean }) => string} getToken
 * @param {Partial<import('ciqadamq-client').Options<string>>} callbacks
 */
function connect (url, sub, getToken, callbacks) {
  return ciqadamq.connect({
    urls: [url],
    userid: sub,
    clientId: 'phone',
    filters: [`chat/${sub}/#`],
    storage: ciqadamq.memoryStorage(),
    credentials: tokenCredentials(sub, getToken),
    decode: (payload) => new TextDecoder().decode(payload),
    encode: ({ text }) => text,
    onMessage () {},
    onGap () {},
    ...callbacks
  })
}

module.exports = { connect }
