// The order of calls that are not awaited.
import assert from "node:assert/strict"
import { check, eventually, gate, Headwater, holds, range } from "./common.js"

const TOO_DEEP = JSON.parse("[".repeat(200) + "]".repeat(200))

const codesOf = async (calls) => (await Promise.allSettled(calls)).map(({ reason }) => reason?.code)

export async function checkOrder(options) {
  const streams = new Headwater(options)

  /** A client whose `appends` are recorded. `before` may delay one, or respond in place of the server. */
  function watched(more, before = () => undefined) {
    const appends = []
    async function recorded(url, init) {
      if (!init.body) return fetch(url, init)
      const messages = JSON.parse(init.body)
      appends.push({ messages, producer: init.headers["producer-id"] })
      return (await before(messages)) ?? fetch(url, init)
    }
    return { appends, client: new Headwater({ ...options, fetch: recorded, timeout: 300, ...more }) }
  }

  await check("a burst keeps its order, shares requests and has one producer", async (name) => {
    const { client, appends } = watched()
    await client.create(name)
    const messages = range(10_500).map((number) => [number])
    const calls = messages.map((message) => client.append(name, message))
    await Promise.all([...calls, client.stop(name)])
    await holds(streams.read(name), messages, "stopped")
    assert.equal(appends.length, 2)
    assert.equal(appends[0].producer, appends[1].producer)
  })

  await check("without batches, each call has its own request", async (name) => {
    const { client, appends } = watched({ batchDelay: null })
    await client.create(name)
    await Promise.all([...range(10).map((number) => client.append(name, number)), client.stop(name)])
    await holds(streams.read(name), range(10), "stopped")
    assert.equal(appends.length, 10)
  })

  await check("a shared request is bounded", async (name) => {
    const { client, appends } = watched()
    await client.create(name)
    const messages = [1, 200_000, 200_000, 200_000, 600_000, 1].map((size, index) => String(index).padEnd(size))
    await Promise.all(messages.map((message) => client.append(name, message)))
    assert.deepEqual((await streams.history(name)).messages, messages)
    assert.deepEqual(
      appends.map(({ messages }) => messages.length),
      [1, 2, 1, 1, 1],
    )
  })

  await check("all spellings of a name have one order", async (prefix) => {
    const names = [`${prefix}/~é`, `${prefix}/%7e%c3%a9`, `${prefix.slice(1)}/%7Eé`]
    await streams.create(names[0])
    await Promise.all(range(9).map((number) => streams.append(names[number % 3], number)))
    assert.deepEqual((await streams.history(names[0])).messages, range(9))
  })

  await check("a refused message fails only its own call", async (name) => {
    const { client } = watched({}, (messages) =>
      messages.includes("large") ? new Response(null, { status: 413 }) : null,
    )
    await client.create(name)
    const calls = [0, 1, TOO_DEEP, 2, undefined, 3, "large", 4].map((message) => client.append(name, message))
    const codes = (await codesOf(calls)).filter(Boolean)
    assert.deepEqual(codes, ["invalid-body", "invalid-message", "too-large"])
    assert.deepEqual((await streams.history(name)).messages, range(5))
  })

  await check("a refusal of the stream is not repeated for each call", async (name) => {
    const { client, appends } = watched()
    assert.deepEqual(await codesOf(range(50).map(() => client.append(name, 1))), Array(50).fill("not-found"))
    assert.ok(appends.length <= 4, String(appends.length))
  })

  await check("an outage fails the waiting calls together, and no later one", async (name) => {
    let isDown = true
    const { client, appends } = watched({ batchDelay: null, retryFor: 0 }, () => (isDown ? assert.fail() : null))
    await client.create(name)
    assert.deepEqual(await codesOf(range(50).map(() => client.append(name, 1))), Array(50).fill("unreachable"))
    assert.equal(appends.length, 2)
    isDown = false
    await client.append(name, 2)
    assert.deepEqual((await streams.history(name)).messages, [2])
  })

  await check("a stop, a delete and a write take their places among the appends", async (name) => {
    const endings = {
      stop: [(stream) => streams.stop(stream), "closed"],
      delete: [(stream) => streams.delete(stream), "not-found"],
    }
    for (const [kind, [end, code]] of Object.entries(endings)) {
      const stream = `${name}/${kind}`
      await streams.create(stream)
      const append = (message) => streams.append(stream, message)
      const codes = await codesOf([append(0), append(1), end(stream), append(2)])
      assert.deepEqual(codes, [undefined, undefined, undefined, code])
    }
    await streams.create(name)
    const calls = range(5).map((number) => streams.append(name, number))
    await Promise.all([...calls, streams.write(name, () => [5], { closeAfter: null })])
    await holds(streams.read(name), range(6))
  })

  await check("a stop waits neither for a write nor for another stream", async (name) => {
    const released = gate()
    const { client, appends } = watched({}, () => released)
    await client.create(`${name}-2`)
    const calls = [client.write(name, () => [1]), client.append(`${name}-2`, 1)]
    await eventually(() => assert.equal(appends.length, 2))
    assert.deepEqual(await client.stop(name), { reason: "stopped" })
    released.open()
    await Promise.all(calls)
  })
}
