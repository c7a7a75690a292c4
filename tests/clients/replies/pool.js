// Live reads on Node's connection pool, against servers that send scripted events.
import assert from "node:assert/strict"
import { once } from "node:events"
import { createServer } from "node:http"
import { setImmediate as nextTurn } from "node:timers/promises"
import { gzipSync } from "node:zlib"
import { check, collect, eventually, Headwater, holds, pass, range } from "./common.js"
import { firstLine, listen, start } from "./servers.js"

const EVENTS = { "content-type": "text/event-stream", connection: "close" }

function event(message, offset, streamClosed = false) {
  const control = JSON.stringify({ streamNextOffset: String(offset), streamClosed })
  return `event: data\ndata:${JSON.stringify([message])}\n\nevent: control\ndata:${control}\n\n`
}

/** Returns a client of the handler, and the headers of its requests. */
async function serve(handler, options) {
  const requests = []
  const server = createServer((request, response) => handler(response, requests.push(request.headers)))
  const url = await listen(server)
  return { url, requests, streams: new Headwater({ url, ...options }) }
}

const usesFetch = (headers) => "accept-encoding" in headers

/** Reads in a new process, which has not loaded Node's pool yet. Returns its first line. */
function readInNewProcess(url, setUp = "") {
  const script = `
    import { readUrl } from "${import.meta.resolve("./common.js")}"
    ${setUp}
    for await (const message of readUrl("${url}")) console.log(message)`
  return firstLine(start(process.execPath, ["--input-type=module", "--eval", script]))
}

await check("the first request of a process uses the pool too", async (name) => {
  const { url, requests } = await serve((response) => response.writeHead(200, EVENTS).end(event(1, 1, true)))
  assert.equal(await readInNewProcess(url + name), "1")
  assert.deepEqual(requests.map(usesFetch), [false])
})

await check("the first request keeps a pool that an older undici has set", async (name) => {
  const { url } = await serve((response) => response.writeHead(200, EVENTS).end(event(1, 1, true)))
  const setUp = 'globalThis[Symbol.for("undici.globalDispatcher.1")] = { dispatch: () => console.log("own pool") }'
  assert.equal(await readInNewProcess(url + name, setUp), "own pool")
})

await check("a response that breaks off yields what has arrived, and is resumed", async (name) => {
  const { streams, requests } = await serve((response, count) => {
    response.writeHead(200, EVENTS).write(event(count, count, count === 2), () => response.destroy())
  })
  await holds(streams.read(name), [1, 2])
  assert.deepEqual(requests.map(usesFetch), [false, false])
})

await check("a slow consumer pauses its socket", async (name) => {
  // These 64 MB exceed the kernel's buffers.
  const count = 640
  let sent = 0
  const { streams, requests } = await serve(async (response) => {
    response.writeHead(200, EVENTS)
    while (sent++ < count) {
      // Node 26.10 can omit `drain` after a string with more bytes than characters.
      const bytes = Buffer.from(event([sent, "é".repeat(50_000)], sent, sent === count))
      if (!response.write(bytes)) await once(response, "drain")
    }
    response.end()
  })
  let last = 0
  for await (const [number, text] of streams.read(name)) {
    assert.equal(number, ++last)
    assert.equal(text.length, 50_000)
    if (number > 1) continue
    for (let turn = 0; turn < 5000; turn++) await nextTurn()
    assert.ok(sent < count)
  }
  assert.equal(last, count)
  assert.deepEqual(requests.map(usesFetch), [false])
})

await check("a response may end while its socket is paused", async (name) => {
  const messages = range(3).map((number) => String(number).repeat(70_000))
  const body = messages.map((message, index) => event(message, index, index === 2)).join("")
  const { streams } = await serve((response) => response.writeHead(200, EVENTS).end(body))
  const seen = []
  for await (const message of streams.read(name)) {
    seen.push(message)
    for (let turn = 0; turn < 100; turn++) await nextTurn()
  }
  assert.deepEqual(seen, messages)
})

await check("a redirect is followed, and another origin gets no token", async (name) => {
  const owner = await serve((response) => response.writeHead(200, EVENTS).end(event(1, 1, true)))
  const redirect = (response, count) => response.writeHead(307, { location: count === 1 ? "/b" : owner.url }).end()
  const entry = await serve(redirect, { token: "secret" })
  await holds(entry.streams.read(name), [1])
  const tokens = [...entry.requests, ...owner.requests].map(({ authorization }) => authorization)
  assert.deepEqual(tokens, ["Bearer secret", "Bearer secret", undefined])
  assert.deepEqual(owner.requests.map(usesFetch), [false])
})

await check("Retry-After is respected", async (name) => {
  const { streams, requests } = await serve((response) => response.writeHead(429, { "Retry-After": "3600" }).end())
  await assert.rejects(collect(streams.read(name)), { status: 429 })
  assert.equal(requests.length, 1)
})

await check("fetch takes over if the pool fails, and onRetry is told", async (name) => {
  const retries = []
  const compress = (response) =>
    response.writeHead(200, { ...EVENTS, "content-encoding": "gzip" }).end(gzipSync(event(1, 1, true)))
  const { streams, requests } = await serve(compress, { onRetry: (error) => retries.push(error) })
  await holds(streams.read(name), [1])
  assert.deepEqual(requests.map(usesFetch), [false, true])
  assert.match(String(retries), /compressed/)
})

await check("an encoding that compresses nothing has no effect", async (name) => {
  for (const encoding of ["identity", "Identity, identity", "none", ""]) {
    const head = { ...EVENTS, "content-encoding": encoding }
    const { streams, requests } = await serve((response) => response.writeHead(200, head).end(event(1, 1, true)))
    await holds(streams.read(name), [1])
    assert.deepEqual(requests.map(usesFetch), [false])
  }
})

await check("leaving the loop closes the connection", async (name) => {
  let isClosed = false
  const { streams } = await serve((response) => {
    response.on("close", () => (isClosed = true))
    response.writeHead(200, EVENTS).write(event(1, 1))
  })
  for await (const message of streams.read(name)) if (message === 1) break
  await eventually(() => assert.ok(isClosed))
})
await pass()
