// The cases that the Python and Rust clients run too. See ../contract/README.md.
import assert from "node:assert/strict"
import { readFileSync } from "node:fs"
import { createServer } from "node:http"
import { text as readText } from "node:stream/consumers"
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises"
import { format } from "node:util"
import { check, gate, Headwater, HeadwaterError, inRepository, pass, range } from "./common.js"
import { listen } from "./servers.js"

const HOUR = 3600
const SOURCE_ERROR = new Error("the source has failed")
const isRenewal = (line) => line.endsWith("/__ds/renew")

/** The parts of a request that `expected` has. */
function describe(line, { headers, body = "" }, expected) {
  const seen = { line }
  if ("body" in expected) seen.body = body
  if ("streams" in expected)
    seen.streams = body
      .trimEnd()
      .split("\n")
      .map((entry) => JSON.parse(entry).stream)
  if ("headers" in expected) {
    seen.headers = Object.fromEntries(Object.keys(expected.headers).map((name) => [name, headers[name] ?? null]))
  }
  return seen
}

async function outcomeOf(call, expected) {
  try {
    return { ...(await call) }
  } catch (error) {
    if (error === SOURCE_ERROR) return { source_error: true }
    if (!(error instanceof HeadwaterError)) throw error
    return "status" in expected ? { code: error.code, status: error.status } : { code: error.code }
  }
}

function bodyOf({ json, text, results }) {
  return results?.map((result) => `${JSON.stringify(result)}\n`).join("") ?? text ?? JSON.stringify(json)
}

/** The client's clock moves only when a round says so. */
async function runRounds(streams, rounds) {
  let clock = performance.now()
  performance.now = () => clock
  for (const { after = 0, streams: names, errors = {} } of rounds) {
    clock += 1000 * after
    const expected = names.map((name) => errors[name] ?? {})
    const outcomes = names.map((name, index) => outcomeOf(streams.append(name, 1), expected[index]))
    assert.deepEqual(await Promise.all(outcomes), expected)
    await nextTurn()
  }
  delete performance.now
}

async function run({ call, options = {}, tokens, source: steps, exchanges, outcome, warnings = [], ...more }, connect) {
  const logged = []
  console.warn = (...parts) => logged.push(format(...parts))
  const expected = exchanges.map(({ request }) => request)
  const seen = []
  const sourceEnded = gate()

  async function fetch(url, init) {
    const line = `${init.method} ${url}`
    if (isRenewal(line) && !expected.some((request) => isRenewal(request.line)))
      return new Response(null, { status: 204 })
    // On two connections, one of a round's requests may overtake the other.
    const [first, second] = range(exchanges.length + 9).filter((index) => !seen[index])
    const overtakes = call === "batch" && expected[first]?.line !== line && expected[second]?.line === line
    const index = overtakes ? second : first
    const { request, response } = exchanges[index] ?? { request: {}, response: { status: 400 } }
    seen[index] = describe(line, init, request)
    if (response === "lost") throw new TypeError("the response was lost")
    if (response.after_source) await sourceEnded.then(nextTurn)
    return new Response(bodyOf(response), response)
  }

  async function* source(signal) {
    try {
      for (const step of steps) {
        if (step === "fail") throw SOURCE_ERROR
        if (typeof step === "number") yield step
        else while (seen.length < step.requests) await sleep(5, undefined, { signal })
      }
    } finally {
      sourceEnded.open()
    }
  }

  const streams = new Headwater({
    ...(await connect(fetch)),
    token: tokens && (() => tokens.shift() ?? gate()),
    timeout: options.timeout ?? HOUR,
    retryFor: options.retry_for ?? HOUR,
  })
  const rest = { append: [1], write: [source, { closeAfter: 1 }] }[call] ?? []
  if (more.creates_first) await streams.create("/a")
  if (call === "batch") await runRounds(streams, more.rounds)
  else assert.deepEqual(await outcomeOf(streams[call]("/a", ...rest), outcome), outcome)
  assert.deepEqual(seen, expected)
  assert.equal(logged.length, warnings.length, String(logged))
  warnings.forEach((part, index) => assert.ok(logged[index].includes(part), logged[index]))
}

/** Each returns the options of a client whose requests reach the function. */
const TRANSPORTS = {
  custom: (fetch) => ({ url: ["http://one.test", "http://two.test"], fetch }),
  async default(respond) {
    const server = createServer(async (request, response) => {
      const { method, url, headers } = request
      try {
        const answer = await respond(`http:/${url}`, { method, headers, body: await readText(request) })
        response.writeHead(answer.status, Object.fromEntries(answer.headers)).end(await answer.text())
      } catch {
        response.destroy()
      }
    })
    const url = await listen(server)
    return { url: [`${url}/one.test`, `${url}/two.test`] }
  },
}

for (const [transport, connect] of Object.entries(TRANSPORTS)) {
  for (const each of JSON.parse(readFileSync(inRepository("tests/clients/contract/cases.json")))) {
    await check(`${transport}: ${each.name}`, () => run(each, connect))
  }
}
await pass()
