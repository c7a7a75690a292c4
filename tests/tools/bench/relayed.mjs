// Appends tokens in batches, while each stream has an SSE reader that is not redirected.
// Arguments: streams, tokens per batch, URLs. Prints a line once the readers are connected.
// Each line of input is a number of batches, and is answered when all their tokens have arrived.
import assert from "node:assert/strict"
import { once } from "node:events"
import http from "node:http"
import { createInterface } from "node:readline"
import { setTimeout as sleep } from "node:timers/promises"

const [streams, batchSize] = process.argv.slice(2, 4).map(Number)
const urls = process.argv.slice(4)
const INTERVAL_MS = 20
const MARKER = "~"
const TOKEN = { type: "text-delta", id: "0", delta: `${MARKER}token` }
const HEADERS = { "content-type": "application/json", "headwater-follow-redirects": "0" }

// For each stream, when its undelivered tokens were sent.
const pending = Array.from({ length: streams }, () => [])
const delays = []
let nextStream = 0

async function send(method, url, body) {
  const [response] = await once(http.request(url, { method, headers: HEADERS }).end(body), "response")
  assert.ok(response.statusCode < 300, `${method} ${url} failed with ${response.statusCode}`)
  return response
}

async function call(method, url, body) {
  await once((await send(method, url, body)).resume(), "end")
}

async function follow(stream) {
  // Streams are placed in turn, so this puts a third of the readers on each owner.
  const url = urls[Math.floor(stream / urls.length) % urls.length]
  const events = await send("GET", `${url}/replies/${stream}?offset=now&live=sse`)
  events.on("end", () => assert.fail("the server ended a live read"))
  events.on("data", (chunk) => {
    for (let at = chunk.indexOf(MARKER); at >= 0; at = chunk.indexOf(MARKER, at + 1)) {
      assert.ok(pending[stream].length > 0, "a token was repeated")
      delays.push(performance.now() - pending[stream].shift())
    }
  })
}

function appendBatch() {
  const entries = []
  for (let entry = 0; entry < batchSize; entry++) {
    const stream = nextStream++ % streams
    pending[stream].push(performance.now())
    entries.push(JSON.stringify({ stream: String(stream), json: TOKEN }))
  }
  return call("POST", `${urls[0]}/replies/__ds/appends`, entries.join("\n"))
}

for (let stream = 0; stream < streams; stream++) {
  await call("PUT", `${urls[0]}/replies/${stream}`)
  await call("POST", `${urls[0]}/replies/${stream}`, "0")
  await follow(stream)
}
console.log("{}")

for await (const batches of createInterface(process.stdin)) {
  delays.length = 0
  for (let batch = 0; batch < batches; batch++) await Promise.all([appendBatch(), sleep(INTERVAL_MS)])
  while (delays.length < batches * batchSize) await sleep(1)
  delays.sort((a, b) => a - b)
  console.log(JSON.stringify({ tokens: delays.length, p50_ms: delays[delays.length >> 1] }))
}
process.exit(0)
