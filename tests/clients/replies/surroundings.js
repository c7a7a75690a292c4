// The client in React Native, on a slow event loop, in a script, with a mock and with OpenTelemetry. Each needs a
// process of its own.
import assert from "node:assert/strict"
import { once } from "node:events"
import { check, Headwater, pass } from "./common.js"
import { tracing } from "./manual.js"
import { start, startContainer, TOKEN } from "./servers.js"

const { url } = await startContainer()

/** `setup` runs before the client is loaded. */
async function runAlone(setup, code, ending = "process.exit()") {
  const program = `import assert from "node:assert/strict"
    ${setup}
    const { gate, Headwater, holds, range, silentAfter } = await import("${import.meta.resolve("./common.js")}")
    const options = ${JSON.stringify({ url, token: TOKEN })}
    ${code}
    ${ending}`
  assert.deepEqual(await once(start(process.execPath, ["--input-type=module", "--eval", program]), "exit"), [0, null])
}

/** Node's `fetch` takes the real globals when it is first used. */
const REACT_NATIVE = `import polyfill from "${import.meta.resolve("abort-controller")}"
  await fetch("${url}/__ds/ready")
  globalThis.AbortController = polyfill.AbortController
  globalThis.AbortSignal = polyfill.AbortSignal
  delete globalThis.DOMException
  const native = fetch
  globalThis.fetch = (url, init) => native(url, { ...init, signal: undefined })`

await check("React Native writes, reads, stops and cancels", (name) =>
  runAlone(
    REACT_NATIVE,
    `const streams = new Headwater(options)
    const { source, aborted } = silentAfter([1, 2])
    const writing = streams.write("${name}", source)
    const cancel = new AbortController()
    const reader = streams.read("${name}", { signal: cancel.signal, waitFor: 50 })
    await assert.rejects(async () => { for await (const message of reader) if (message === 2) cancel.abort() }, {
      name: "AbortError",
    })
    await streams.stop("${name}")
    await aborted
    assert.deepEqual(await writing, { reason: "stopped" })
    await holds(streams.read("${name}"), [1, 2], "stopped")`,
  ),
)

await check("React Native retries after a timeout, renews a token, and does without streams", (name) =>
  runAlone(
    REACT_NATIVE,
    `const tokens = ["revoked", options.token]
    let attempts = 0
    async function withoutStreams(url, init) {
      if (attempts++ === 0) return gate()
      const response = await fetch(url, init)
      const { ok, status, headers } = response
      return { ok, status, headers, text: () => response.text() }
    }
    const token = () => tokens.shift() ?? options.token
    const streams = new Headwater({ ...options, token, fetch: withoutStreams, timeout: 1 })
    await streams.write("${name}", () => [1, 2])
    assert.deepEqual((await streams.history("${name}")).messages, [1, 2])`,
  ),
)

// The server shares the loop, so the machine's speed does not matter.
await check("a slow event loop causes no timeout", () =>
  runAlone(
    'import { createServer } from "node:http"',
    `const server = createServer((request, response) => response.writeHead(204).end()).listen(0, "127.0.0.1")
    await new Promise((resolve) => server.on("listening", resolve))
    const url = "http://127.0.0.1:" + server.address().port
    await fetch(url, { headers: { connection: "close" } })
    function block() {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50)
      setImmediate(block)
    }
    block()
    await new Headwater({ url, timeout: 0.05, retryFor: 0 }).append("/a", 1)`,
  ),
)

await check("a script exits although it has dropped its readers", async (name) => {
  await new Headwater({ url, token: TOKEN }).write(name, () => [1, 2])
  const code = `for (const own of [undefined, fetch]) {
      const reader = new Headwater({ ...options, fetch: own, timeout: 3600 }).read("${name}")
      assert.equal((await reader[Symbol.asyncIterator]().next()).value, 1)
    }`
  await runAlone("", code, "")
})

await check("a script stays for the timeout of a wait that holds no socket", (name) =>
  runAlone(
    "",
    `const streams = new Headwater({ ...options, fetch: gate, timeout: 0.05, retryFor: 0 })
    await assert.rejects(streams.append("${name}", 1), { code: "unreachable" })`,
  ),
)

await check("a replacement of the global fetch gets batches, or each append", () =>
  runAlone(
    `await fetch("${url}/__ds/ready")`,
    `const paths = []
    globalThis.fetch = async (url) => {
      paths.push(new URL(url).pathname)
      return new Response(null, { status: url.endsWith("/appends") ? 404 : 204 })
    }
    for (const batchDelay of [null, undefined]) {
      const streams = new Headwater({ ...options, batchDelay })
      await Promise.all([streams.append("/a", 1), streams.append("/b", 1)])
    }
    assert.deepEqual(paths, ["/a", "/b", "/__ds/appends", "/a", "/b"])`,
  ),
)

await check("with the manual's recipe, a reply makes few spans", (name) =>
  runAlone(
    `const spans = []\n${tracing(url, "(span) => spans.push(span.name)")}`,
    `const streams = new Headwater(options)
    await streams.write("${name}", async function* () {
      for (const token of range(300)) yield await new Promise((resolve) => setTimeout(resolve, 10, token))
    })
    await holds(streams.read("${name}"), range(300))
    assert.ok(spans.includes("PUT") && spans.length < 30, String(spans))`,
  ),
)
await pass()
