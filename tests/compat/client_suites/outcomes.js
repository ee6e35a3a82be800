// Loaded before each test file of node-postgres: writes the lines that outcomes.py describes.
// Its class takes the place of the suite's own, which ends the process at the first failure. A file without it is one test.
'use strict'
const fs = require('fs')
const path = require('path')

const { SUITES_OUTCOMES: outcomes, SUITES_SECONDS: seconds } = process.env
const file = path.relative('test', process.argv[1])
const done = new Set(fs.readFileSync(outcomes, 'utf8').split('\n').filter(Boolean).map((line) => JSON.parse(line)[0]))
const OUT_OF_TIME = 99
let current = file
let [last, failed] = [Promise.resolve(), false]
const names = new Set()

function write(name, outcome, reason = '') {
  fs.appendFileSync(outcomes, JSON.stringify([name, outcome, String(reason).slice(0, 400)]) + '\n')
}

function fail(error, status) {
  failed = true
  write(current, 'failed', (error && error.message) || error)
  if (status) process.exit(status)
}

let timer
function limit() {
  clearTimeout(timer)
  // Without a connection or another timer the process ends before.
  timer = setTimeout(() => fail(`no end within ${seconds} s`, OUT_OF_TIME), seconds * 1000).unref()
}

// Idle connections of pools would keep the process for longer.
function endUnlessNext() {
  clearTimeout(timer)
  timer = setTimeout(() => process.exit(0), 1000)
}

let running = false
async function run(name, action) {
  current = name
  running = true
  limit()
  write(name, 'begun')
  try {
    await (action.length ? new Promise((resolve, reject) => action((error) => (error ? reject(error) : resolve()))) : action())
  } catch (error) {
    // What the test left open would hold the process.
    fail(error, OUT_OF_TIME)
  }
  write(name, 'passed')
  running = false
  endUnlessNext()
}

class Suite {
  test(title, action) {
    let name = `${file}: ${title}`
    while (names.has(name)) name += '+'
    names.add(name)
    if (action && !done.has(name)) last = last.then(() => run(name, action))
    else if (!running) endUnlessNext()
  }
}

const replaced = path.resolve('test/suite.js')
require.cache[replaced] = { id: replaced, filename: replaced, loaded: true, exports: Suite }
process.on('uncaughtExceptionMonitor', (error) => fail(error))
process.on('exit', (status) => {
  if (!names.size && !failed && status === 0) write(file, 'passed')
})
if (done.has(file)) process.exit(0)
limit()
