// Broken responses, late appends, body limits and simultaneous runs, with each server as the destination.
import assert from "node:assert/strict"
import { randomBytes } from "node:crypto"
import { end } from "../end.js"
import { JSON_TYPE, append, assertCopied, copy, create, headwater, proxy, reference, start } from "./common.js"

const BYTES = "application/octet-stream"
const numbered = (count, length) => JSON.stringify(Array.from({ length: count }, (_, id) => [id, "x".repeat(length)]))
// Each takes more than one append.
await create(`${reference}/bytes`, BYTES, randomBytes(5 << 20))
await create(`${reference}/json`, JSON_TYPE, numbered(250, 10_000))

// Cuts the first two reads short, and drops the response to the first append.
function unreliable(server) {
  const cuts = [0.9, 0.3]
  let appends = 0
  return proxy(server, async ({ method, forward, outgoing }) => {
    const response = await forward()
    if (method === "GET" && response.body.length > 1000 && cuts.length > 0) {
      const part = response.body.subarray(0, Math.floor(response.body.length * cuts.shift()))
      outgoing.writeHead(response.status, response.headers).write(part, () => outgoing.destroy())
    } else if (method === "POST" && appends++ === 0) {
      outgoing.destroy()
    } else {
      return response
    }
  })
}

for (const [server, name] of [
  [headwater, "json"],
  [reference, "bytes"],
]) {
  await copy(`${await unreliable(reference)}/${name}`, `${await unreliable(server)}/cut`)
  await assertCopied(`${reference}/${name}`, `${server}/cut`)
}

for (const server of [headwater, reference]) {
  // A killed run leaves a short append in flight. It arrives just before or after the next run's longer one.
  for (const order of ["before", "after"]) {
    const [from, path] = [`${reference}/growing-${order}-${new URL(server).port}`, `/late-${order}`]
    await create(from, JSON_TYPE, "[1,2]")
    let late
    const holding = await proxy(server, ({ method, forward }) => {
      if (method !== "POST") return forward()
      late = forward
    })
    const killed = start([from, holding + path])
    await killed.until(() => late)
    killed.kill("SIGKILL")
    await append(from, JSON_TYPE, "3")
    const statuses = []
    const racing = await proxy(server, async ({ method, forward }) => {
      if (method !== "POST" || statuses.length > 0) return forward()
      if (order === "before") statuses.push((await late()).status)
      const response = await forward()
      statuses.push(response.status)
      if (order === "after") statuses.push((await late()).status)
      return response
    })
    await copy(from, racing + path)
    assert.deepEqual(statuses, [204, 409])
    await assertCopied(from, server + path)
  }

  // Two runs send their first appends at the same time.
  const waiting = []
  const together = await proxy(server, async ({ method, forward }) => {
    if (method === "POST" && waiting.length < 2) {
      await new Promise((resolve) => waiting.push(resolve) === 2 && waiting.forEach((release) => release()))
    }
    return forward()
  })
  await Promise.all([1, 2].map(() => copy(`${reference}/bytes`, `${together}/twice`)))
  await assertCopied(`${reference}/bytes`, `${server}/twice`)
}

// Batches shrink to the destination's limit. A larger message stops the stream until the limit is raised.
const limited = await proxy(headwater, ({ body, forward }) => (body.length > 4000 ? { status: 413 } : forward()))
await create(`${reference}/small-bytes`, BYTES, randomBytes(20_000))
await copy(`${reference}/small-bytes`, `${limited}/small-bytes`)
await assertCopied(`${reference}/small-bytes`, `${headwater}/small-bytes`)
const large = `${reference}/large`
await create(large, JSON_TYPE, numbered(100, 100))
await append(large, JSON_TYPE, numbered(2, 5000))
await start([large, `${limited}/large`]).ends(1, /message 101 \(4.9 KiB\) exceeds the destination's limit/)
await copy(large, `${headwater}/large`)
await assertCopied(large, `${headwater}/large`)

// A cache that ignores the query would repeat the data for ever.
const cache = await proxy(reference, ({ url, forward }) => forward(url.split("?")[0]))
await start([`${cache}/large`, `${headwater}/cached`, "--follow"]).ends(1, /the source ignores offsets/)
await assertCopied(large, `${headwater}/cached`)
end("passed")
