// Reads a closed text stream as an application would, and stalls once its first response has begun.
//
// Arguments: a mode, the stream's URL, and the seconds to stall. Prints a line when it stalls, and at the end one with
// what it received. The mode is `event-source`, or one of the official client: `catch-up`, `long-poll` or `sse`.
import { stream } from "@durable-streams/client"
import { createHash } from "node:crypto"
import { writeSync } from "node:fs"

const [mode, url, seconds] = process.argv.slice(2)
const hash = createHash("sha256")
let length = 0
let hasStalled = false

function print(value) {
  writeSync(process.stdout.fd, `${JSON.stringify(value)}\n`)
}

function receive(data) {
  hash.update(data)
  length += Buffer.byteLength(data)
}

// Blocks the event loop, as a busy application does.
function stallOnce() {
  if (hasStalled) return
  hasStalled = true
  print("stalled")
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, seconds * 1000)
}

async function readWithClient() {
  const live = mode === "catch-up" ? false : mode
  const stallingFetch = async (target, options) => {
    // The client would catch up first, and then no live response would be long enough to fall behind.
    const address = new URL(target)
    if (live) address.searchParams.set("live", live)

    // A compressed response has no length that would reveal a cut. A near program gets one only if it insists.
    const headers = new Headers(options?.headers)
    headers.set("accept-encoding", "gzip, identity;q=0")

    const response = await fetch(address, { ...options, headers })
    if (response.ok) stallOnce()
    return response
  }
  const backoffOptions = { initialDelay: 500, maxDelay: 1000, multiplier: 2 }
  const sseResilience = { logWarnings: false }

  let response
  do {
    const offset = response?.offset ?? "-1"
    response = await stream({ url, offset, live, fetch: stallingFetch, backoffOptions, sseResilience })
    for await (const data of response.bodyStream()) receive(data)
  } while (!response.upToDate)
}

async function readWithEventSource() {
  // Only here, because the import also replaces the HTTP client behind Node's own `fetch`.
  const { EventSource } = await import("undici")
  const source = new EventSource(`${url}?offset=-1&live=sse`)
  // Its own timer does not keep the process alive until it reconnects.
  setInterval(() => {}, 1000)
  return new Promise((resolve, reject) => {
    source.addEventListener("data", (event) => {
      receive(event.data)
      stallOnce()
    })
    source.addEventListener("control", (event) => {
      if (JSON.parse(event.data).streamClosed) resolve()
    })
    source.addEventListener("error", () => {
      if (source.readyState === EventSource.CLOSED) reject(new Error("closed for good"))
    })
  })
}

let error = null
try {
  await (mode === "event-source" ? readWithEventSource() : readWithClient())
} catch (cause) {
  error = String(cause)
}
print({ length, sha256: hash.digest("hex"), error })
process.exit(0)
