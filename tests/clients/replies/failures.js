// Lost responses, broken networks, wrong URLs and wrong tokens.
import assert from "node:assert/strict"
import { createServer } from "node:http"
import { setTimeout as sleep } from "node:timers/promises"
import { check, collect, counter, Headwater, holds, range, silentAfter, stored } from "./common.js"
import { appPort, listen, startProxy } from "./servers.js"

/** Nothing listens here. */
const REFUSES = `http://127.0.0.1:${appPort}`

export async function checkFailures(options) {
  const streams = new Headwater(options)

  await check("each request loses its first response", async (name) => {
    const bodies = new Map()
    async function lossy(url, init) {
      const response = await fetch(url, init)
      const key = JSON.stringify([init.method, url, init.headers])
      if (bodies.has(key)) {
        assert.equal(init.body, bodies.get(key))
        return response
      }
      bodies.set(key, init.body)
      throw new TypeError("the response was lost")
    }
    const unlucky = new Headwater({ ...options, fetch: lossy })
    const numbers = counter()
    const writing = unlucky.write(name, numbers.source)
    await stored(streams, name, 20)
    numbers.finish()
    assert.deepEqual(await writing, { reason: "completed" })
    await holds(unlucky.read(name), range(numbers.count))
    await unlucky.delete(name)
    await unlucky.create(name)
    await unlucky.append(name, "once")
    assert.deepEqual((await unlucky.history(name)).messages, ["once"])
    assert.deepEqual(await unlucky.write(`${name}-empty`, () => []), { reason: "completed" })
  })

  await check("a writer leaves a refusing node and a silent one", async (name) => {
    const proxy = await startProxy(options.url)
    const failures = []
    const url = [REFUSES, proxy.url, options.url]
    const numbers = counter()
    const onRetry = (error) => failures.push(error.message)
    const writing = new Headwater({ ...options, url, timeout: 2, onRetry }).write(name, numbers.source)
    await stored(streams, name, 3)
    proxy.silent = true
    await stored(streams, name, numbers.count + 3)
    numbers.finish()
    await writing
    await holds(streams.read(name), range(numbers.count))
    assert.match(failures.join("\n"), /ECONNREFUSED[^]*no response within 2 s/)
  })

  await check("a write gives up after retryFor, and aborts its source", async (name) => {
    const { source, aborted } = silentAfter([1])
    async function overloaded(url, init) {
      if (init.method === "PUT") return new Response(null, { headers: { "stream-next-offset": "0" } })
      return Response.json({ code: "unavailable", detail: "no quorum" }, { status: 503 })
    }
    const writing = new Headwater({ ...options, fetch: overloaded, retryFor: 0.3 }).write(name, source)
    await assert.rejects(writing, { code: "unavailable", status: 503, message: `cannot append to ${name}: no quorum` })
    await aborted
  })

  await check("Retry-After is respected", async (name) => {
    const times = []
    async function limited(url, init) {
      if (times.push(performance.now()) > 1) return fetch(url, init)
      return new Response(null, { status: 429, headers: { "retry-after": "1" } })
    }
    const client = new Headwater({ ...options, fetch: limited })
    await client.create(name)
    assert.ok(times[1] - times[0] > 900)
    times.length = 0
    await assert.rejects(new Headwater({ ...options, fetch: limited, retryFor: 0.9 }).create(name), { status: 429 })
  })

  await check("a token is renewed after a 401, and never printed", async (name) => {
    const tokens = ["revoked", `${options.token}\n`]
    await new Headwater({ ...options, token: async () => tokens.shift() }).write(name, () => [1])
    assert.deepEqual(tokens, [])
    let current = "revoked"
    async function revoking(url, init) {
      if (init.headers.authorization !== "Bearer revoked") return fetch(url, init)
      current = options.token
      return Response.json({ code: "token-invalid" }, { status: 401 })
    }
    const shared = new Headwater({ ...options, fetch: revoking, token: () => sleep(10, current) })
    await Promise.all(range(5).map(() => shared.history(name)))
    const missing = { code: "token-missing", status: 401, message: /`token` option/ }
    await assert.rejects(new Headwater({ url: options.url }).create(name), missing)
    await assert.rejects(new Headwater({ ...options, token: () => "wrong" }).create(name), { code: "token-invalid" })
    await assert.rejects(new Headwater({ ...options, token: "two\nsecrets" }).create(name), (error) => {
      return error.code === "invalid-argument" && !error.message.includes("secrets")
    })
  })

  await check("a wrong URL never looks like a success", async (name) => {
    let status
    const site = createServer((request, response) => {
      response.writeHead(status, { "content-type": "text/html" }).end("<h1>Welcome</h1>")
    })
    const lost = new Headwater({ url: await listen(site) })
    const calls = [
      () => lost.write(name, assert.fail).created,
      () => collect(lost.read(name)),
      () => collect(lost.list("/")),
      ...["create", "stop", "delete", "history", "signUrl"].map((method) => () => lost[method](name)),
      () => lost.append(name, 1),
    ]
    for (const call of calls) {
      status = 200
      await assert.rejects(call(), { code: "bad-response" }, String(call))
      status = 404
      await assert.rejects(call(), { code: "http-404" }, String(call))
    }
    const refused = { code: "unreachable", message: /^cannot create .*ECONNREFUSED/ }
    await assert.rejects(new Headwater({ url: REFUSES, retryFor: 0.2 }).create(name), refused)
  })

  await check("a redirect that turns an append into a read is noticed", async (name) => {
    await streams.create(name)
    const location = await streams.signUrl(name)
    const url = await listen(createServer((request, response) => response.writeHead(301, { location }).end()))
    await assert.rejects(new Headwater({ url }).append(name, 1), { code: "bad-response" })
  })
}

/** Mostly waits, for the timeout and for the 15 s between two keep-alive comments. */
export function checkSilentRead(options) {
  return check("a reader leaves a connection that has gone silent", async (name) => {
    const streams = new Headwater(options)
    await streams.create(name)
    await streams.append(name, 1)
    const proxy = await startProxy(options.url)
    const seen = []
    for await (const message of new Headwater({ ...options, url: [proxy.url, options.url], timeout: 2 }).read(name)) {
      if (seen.push(message) === 2) break
      proxy.silent = true
      await streams.append(name, 2)
    }
    assert.deepEqual(seen, [1, 2])
  })
}
