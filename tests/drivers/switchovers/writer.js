// Inserts numbered rows through node-postgres until the file $STOP_FILE exists, and prints their number. Any error ends the program.
//
// Usage: writer.js FILE
'use strict'

const { existsSync, readFileSync } = require('node:fs')
const { setTimeout } = require('node:timers/promises')
const { Client } = require('pg')

const PAUSE_MS = 30

async function write(file) {
  const client = new Client(JSON.parse(readFileSync(file, 'utf8')))
  await client.connect()
  await client.query("SET app.tenant_id = 'node-postgres'")
  const text = 'INSERT INTO written (writer, n) VALUES ($1, $2)'
  let n = 0
  while (!existsSync(process.env.STOP_FILE)) {
    await setTimeout(PAUSE_MS)
    n += 1
    await client.query({ name: n % 2 ? 'insert' : undefined, text, values: ['node-postgres', n] })
  }
  await client.end()
  console.log(`rows: ${n}`)
}

write(process.argv[2]).catch((error) => {
  console.error(error)
  process.exit(1)
})
