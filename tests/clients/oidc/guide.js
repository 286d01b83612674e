// Exports the functions of the program in docs/oidc.md, as it is printed there.
'use strict'

const { readFileSync } = require('node:fs')
const { join } = require('node:path')

const printed = (page) => readFileSync(join(__dirname, '../../../docs', page), 'utf8').match(/```js\n(.*?)```/s)[1]
// The guide tells its reader to copy this function.
const [receive] = printed('clients.md').match(/^function receive .*?^}/ms)
const program = printed('oidc.md') + receive

module.exports = new Function('require', `${program}; return { connect, useToken, send }`)(require)
