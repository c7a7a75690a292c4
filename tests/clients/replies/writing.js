// How a write ends.
import assert from "node:assert/strict"
import { check, collect, counter, eventually, gate, Headwater, holds, range, silentAfter, stored } from "./common.js"

export async function checkWriting(options) {
  const streams = new Headwater(options)

  await check("any JSON value stays one message", async (name) => {
    const messages = [[1, [2]], [], null, "", "line\r\nbreak\u2028", "\ud83d", "é😀", { a: [] }, 0, false]
    assert.deepEqual(await streams.write(name, () => messages), { reason: "completed" })
    await holds(streams.read(name), messages)
    assert.deepEqual(await streams.stop(name), { reason: "completed" })
  })

  await check("a source may be empty, or a promise of a web stream", async (name) => {
    await streams.write(name, () => [])
    await holds(streams.read(name), [])
    await streams.write(`${name}-2`, async () => ReadableStream.from([1, 2]))
    await holds(streams.read(`${name}-2`), [1, 2])
  })

  await check("messages gather within a bound while a request is in flight", async (name) => {
    const released = gate()
    const batches = []
    async function held(url, init) {
      if (init.body) {
        batches.push(JSON.parse(init.body).length)
        await released
      }
      return fetch(url, init)
    }
    let pulled = 0
    const messages = range(25).map((index) => String(index).padEnd(100_000))
    function* source() {
      for (const message of messages) {
        pulled += 1
        yield message
      }
    }
    const writing = new Headwater({ ...options, fetch: held, timeout: 300 }).write(name, source)
    await eventually(() => assert.ok(pulled >= 7))
    assert.deepEqual({ pulled, batches }, { pulled: 7, batches: [1] })
    released.open()
    await writing
    assert.equal(Math.max(...batches), 5)
    await holds(streams.read(name), messages)
  })

  await check("a stop aborts a writing source that ignores it", async (name) => {
    const numbers = counter()
    const writing = streams.write(name, numbers.source)
    await stored(streams, name, 3)
    assert.deepEqual(await streams.stop(name), { reason: "stopped" })
    assert.deepEqual(await writing, { reason: "stopped" })
    assert.ok(numbers.signal.aborted)
    const { messages } = await streams.history(name)
    await holds(streams.read(name), range(messages.length), "stopped")
  })

  await check("a silent source is renewed, and aborted by a stop", async (name) => {
    const requests = []
    async function recorded(url, init) {
      const response = await fetch(url, init)
      requests.push(`${init.method} ${new URL(url).pathname} ${response.status}`)
      return response
    }
    const { source, aborted } = silentAfter(["a"])
    const writing = new Headwater({ ...options, fetch: recorded }).write(name, source)
    await eventually(() => assert.ok(requests.includes(`POST ${name}/__ds/renew 204`), requests.join("\n")))
    const head = await fetch(options.url + name, {
      method: "HEAD",
      headers: { authorization: `Bearer ${options.token}` },
    })
    assert.equal(head.headers.get("headwater-close-after"), "30")
    await streams.stop(name)
    await aborted
    assert.deepEqual(await writing, { reason: "stopped" })
    await holds(streams.read(name), ["a"], "stopped")
  })

  await check("a write does not wait for a source that hangs", async (name) => {
    const writing = streams.write(name, gate)
    await writing.created
    await streams.stop(name)
    assert.deepEqual(await writing, { reason: "stopped" })
  })

  await check("a reply that was stopped before its write calls no source", async (name) => {
    await streams.create(name, { closeAfter: 30 })
    await streams.stop(name)
    assert.deepEqual(await streams.write(name, assert.fail), { reason: "stopped" })
  })

  await check("a writer that is cut off is abandoned", async (name) => {
    const restored = gate()
    async function cutOff(url, init) {
      if (init.method === "POST") await restored
      return fetch(url, init)
    }
    const { source, aborted } = silentAfter(["late"])
    const writing = new Headwater({ ...options, fetch: cutOff }).write(name, source, { closeAfter: 1 })
    await writing.created
    await holds(streams.read(name), [], "abandoned")
    restored.open()
    assert.deepEqual(await writing, { reason: "abandoned" })
    await aborted
  })

  await check("a source's error fails the reply after its messages", async (name) => {
    const error = new Error("the model is overloaded")
    function* source() {
      yield* [1, 2, 3]
      throw error
    }
    await assert.rejects(streams.write(name, source), (thrown) => thrown === error)
    await holds(streams.read(name), [1, 2, 3], "failed")
  })

  await check("a bad message fails the reply after the earlier ones", async (name) => {
    const cases = [
      [undefined, "invalid-message"],
      [1n, "invalid-message"],
      ["é".repeat(16 * 1024 * 1024), "too-large"],
    ]
    for (const [index, [message, code]] of cases.entries()) {
      async function* source() {
        try {
          yield* [1, 2, message, 3]
        } finally {
          await gate()
        }
      }
      await assert.rejects(streams.write(name + index, source), { code })
      await holds(streams.read(name + index), [1, 2], "failed")
    }
  })

  await check("a batch that the server refuses fails the reply", async (name) => {
    const nested = JSON.parse("[".repeat(200) + "]".repeat(200))
    const { source, aborted } = silentAfter([1, nested])
    await assert.rejects(streams.write(name, source), { code: "invalid-body", status: 400 })
    await aborted
    await holds(streams.read(name), [1], "failed")
  })

  await check("a second write leaves the first reply alone", async (name) => {
    const numbers = counter()
    const first = streams.write(name, numbers.source)
    await stored(streams, name, 1)
    for (const messages of [["other"], []]) {
      await assert.rejects(
        streams.write(name, () => messages),
        { code: "already-written" },
      )
    }
    await assert.rejects(
      streams.write(name, () => assert.fail("the source's own error")),
      /own error/,
    )
    numbers.finish()
    assert.deepEqual(await first, { reason: "completed" })
    await assert.rejects(streams.write(name, assert.fail).created, { code: "already-written" })
    await holds(streams.read(name), range(numbers.count))
  })

  await check("a deletion fails the writer and the reader", async (name) => {
    const { source, aborted } = silentAfter([1])
    const writing = assert.rejects(streams.write(name, source), { code: "not-found" })
    const seen = []
    const reading = assert.rejects(collect(streams.read(name, { waitFor: 50 }), seen), { code: "not-found" })
    await eventually(() => assert.deepEqual(seen, [1]))
    await streams.delete(name)
    await Promise.all([writing, reading, aborted])
  })

  await check("a writer does not close the stream that has replaced its own", async (name) => {
    const replaced = gate()
    async function* source() {
      yield "old"
      await replaced
    }
    async function withoutRenewals(url, init) {
      if (url.endsWith("/renew")) await gate()
      return fetch(url, init)
    }
    const writing = new Headwater({ ...options, fetch: withoutRenewals }).write(name, source)
    await stored(streams, name, 1)
    await streams.delete(name)
    await streams.create(name)
    replaced.open()
    await assert.rejects(writing, { code: "deleted" })
    assert.equal((await streams.history(name)).reason, undefined)
  })

  /** Starts two writes, so that they share batches. Their requests wait until `change` has run for each stream. */
  async function writesAfter(name, source, change) {
    const changed = gate()
    async function held(url, init) {
      if (init.method !== "PUT") await changed
      return fetch(url, init)
    }
    const writer = new Headwater({ ...options, fetch: held, timeout: 300 })
    const writes = [1, 2].map((number) => [`${name}/${number}`, writer.write(`${name}/${number}`, source)])
    for (const [stream, writing] of writes) {
      writing.catch(() => undefined)
      await writing.created
      await change(stream)
    }
    changed.open()
    return writes
  }

  await check("no first request of a writer reaches the next stream of its name", async (name) => {
    const sources = { append: silentAfter([1]).source, renew: gate, close: () => [], fail: () => assert.fail() }
    for (const [kind, source] of Object.entries(sources)) {
      async function replace(stream) {
        await streams.delete(stream)
        await streams.create(stream)
      }
      for (const [stream, writing] of await writesAfter(`${name}/${kind}`, source, replace)) {
        await assert.rejects(writing, { code: kind === "fail" ? "ERR_ASSERTION" : "deleted" })
        const { messages, reason } = await streams.history(stream)
        assert.deepEqual({ messages, reason }, { messages: [], reason: undefined })
      }
    }
  })

  await check("a writer does not report the ending of the next stream of its name", async (name) => {
    async function replace(stream) {
      await streams.delete(stream)
      await streams.write(stream, () => ["new"])
    }
    for (const [, writing] of await writesAfter(name, () => ["old"], replace)) {
      await assert.rejects(writing, { code: "deleted" })
    }
  })

  await check("a writer continues after the append of another", async (name) => {
    const append = (stream) => streams.append(stream, "other")
    for (const [stream, writing] of await writesAfter(name, () => ["own"], append)) {
      await writing
      await holds(streams.read(stream), ["other", "own"])
    }
  })
}
