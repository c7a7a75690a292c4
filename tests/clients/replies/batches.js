// Batches on real connections, through a proxy that misbehaves. `sender.js` has the checks that need no server.
import assert from "node:assert/strict"
import { once } from "node:events"
import { createServer, request as httpRequest } from "node:http"
import { check, counter, eventually, Headwater, holds, pass, range, stored } from "./common.js"
import { listen, start, startContainer, TOKEN } from "./servers.js"

const isBatch = (url) => url.endsWith("/__ds/appends")

/** What a proxy does with a batch. `forward` returns the server's response. */
const FAULTS = {
  refuses: (response) => response.writeHead(403).end("<h1>Forbidden</h1>"),
  redirects: (response) => response.writeHead(302, { location: "/login" }).end(),
  ignores: () => undefined,
  resets: (response) => response.destroy(),
  async "cuts off"(response, forward) {
    const [part] = await once(await forward(), "data")
    response.write(part.subarray(0, -10), () => response.destroy())
  },
}

/** Starts a proxy that removes a prefix from the path. It lists the statuses of the batches that it has passed on. */
async function startPrefixProxy(target, fault) {
  const proxy = { faults: 0, statuses: [] }
  const server = createServer(async (request, response) => {
    const { url, method, headers } = request
    async function forward() {
      const upstream = request.pipe(httpRequest(target + url.replace("/prefix", ""), { method, headers, agent: false }))
      return (await once(upstream, "response"))[0]
    }
    if (fault && isBatch(url)) {
      proxy.faults += 1
      return fault(response, forward)
    }
    const answer = await forward()
    if (isBatch(url)) proxy.statuses.push(answer.statusCode)
    answer.pipe(response.writeHead(answer.statusCode, answer.headers))
  })
  proxy.url = `${await listen(server)}/prefix`
  return proxy
}

const options = { url: (await startContainer()).url, token: TOKEN }
const streams = new Headwater(options)

/** Writes three replies until `condition` holds. One is then stopped, and the others must be exact. */
async function writeUntil(client, prefix, condition) {
  const [stopped, ...others] = ["a", "é b/c", "d%2Fe"].map((suffix) => {
    const name = `${prefix}/${suffix}`
    const numbers = counter()
    return { name, numbers, writing: client.write(name, numbers.source) }
  })
  await eventually(() => assert.ok(condition()))
  await stored(streams, stopped.name, 1)
  await streams.stop(stopped.name)
  assert.deepEqual(await stopped.writing, { reason: "stopped" })
  for (const { numbers } of others) numbers.finish()
  for (const { name, numbers, writing } of others) {
    assert.deepEqual(await writing, { reason: "completed" })
    await holds(streams.read(name), range(numbers.count))
  }
}

// Without a `fetch` of the application, a batch goes straight to Node's connection pool.
for (const [way, custom] of Object.entries({ pool: undefined, fetch })) {
  await check(`${way}: replies share requests`, async (name) => {
    const { url, statuses } = await startPrefixProxy(options.url)
    await writeUntil(new Headwater({ ...options, url, fetch: custom }), name, () => statuses.length >= 5)
    assert.deepEqual(new Set(statuses), new Set([200]))
  })
  for (const [verb, fault] of Object.entries(FAULTS)) {
    await check(`${way}: a proxy ${verb} batches`, async (name) => {
      const proxy = await startPrefixProxy(options.url, fault)
      await writeUntil(new Headwater({ ...options, url: proxy.url, fetch: custom }), name, () => proxy.faults > 0)
    })
  }
}

/** Runs the code in a process of its own, in which `streams` is a client. */
function startFunction(code) {
  const program = `import { counter, Headwater } from "${new URL("common.js", import.meta.url)}"
    const streams = new Headwater(${JSON.stringify(options)})
    ${code}`
  const child = start(process.execPath, ["--input-type=module", "--eval", program])
  return { child, exited: once(child, "exit") }
}

await check("a replaced global fetch sees the batches", async (name) => {
  const { exited } = startFunction(`
    await streams.create("${name}")
    globalThis.fetch = (url) => process.exit(url.endsWith("/__ds/appends") ? 0 : 1)
    await Promise.all(["a", "b"].map((suffix) => streams.append("${name}/" + suffix, 1)))`)
  assert.deepEqual(await exited, [0, null])
})

await check("a frozen function has stored what it awaited, and continues its replies", async (name) => {
  const { child, exited } = startFunction(`
    const replies = [counter(), counter()]
    const writes = replies.map(({ source }, index) => streams.write("${name}/" + index, source, { closeAfter: 300 }))
    await Promise.all(writes.map(({ created }) => created))
    await Promise.all(["a", "b"].map((suffix) => streams.write("${name}/" + suffix, () => [1, 2])))
    process.kill(process.pid, "SIGSTOP")
    for (const reply of replies) reply.finish()
    await Promise.all(writes)
    await streams.write("${name}/counts", () => replies.map(({ count }) => count))`)
  for (const suffix of ["a", "b"]) await holds(streams.read(`${name}/${suffix}`, { waitFor: 50 }), [1, 2])
  // The process may not have stopped yet.
  const thaw = setInterval(() => child.kill("SIGCONT"), 700)
  assert.deepEqual(await exited, [0, null])
  clearInterval(thaw)
  const { messages: counts } = await streams.history(`${name}/counts`)
  for (const index of range(2)) await holds(streams.read(`${name}/${index}`), range(counts[index]))
})
await pass()
