// The calls other than `write` and `read`, and their arguments.
import assert from "node:assert/strict"
import { check, collect, eventually, Headwater, holds, range, readUrl } from "./common.js"

export async function checkOperations(options) {
  const streams = new Headwater(options)

  await check("concurrent appends are stored once, and have one producer id", async (name) => {
    const ids = new Set()
    function recorded(url, init) {
      ids.add(init.headers["producer-id"])
      return fetch(url, init)
    }
    const appender = new Headwater({ ...options, fetch: recorded })
    await assert.rejects(appender.append(name, 0), { name: "HeadwaterError", code: "not-found", status: 404 })
    await streams.create(name)
    await streams.create(name)
    for (const round of range(3)) await Promise.all(range(3).map((index) => appender.append(name, [3 * round + index])))
    assert.deepEqual(
      (await streams.history(name)).messages,
      range(9).map((number) => [number]),
    )
    assert.equal(ids.size, 1)
    await streams.stop(name)
    await assert.rejects(streams.append(name, 9), { code: "closed" })
    await streams.delete(name)
    await streams.delete(name)
    await assert.rejects(streams.stop(name), { code: "not-found" })
  })

  await check("history pages backwards, and a read continues from it", async (name) => {
    await streams.create(name, { ttl: 3600 })
    for (const number of range(5)) await streams.append(name, number)
    const last = await streams.history(name, { tail: 2 })
    const previous = await streams.history(name, { tail: 2, before: last.start })
    const first = await streams.history(name, { tail: 2, before: previous.start })
    assert.deepEqual([first.messages, previous.messages, last.messages], [[0], [1, 2], [3, 4]])
    await streams.write(name, () => [5], { ttl: 3600, closeAfter: null })
    await holds(streams.read(name, { offset: last.offset }), [5])
  })

  await check("history is whole beyond one response", async (name) => {
    const messages = range(12).map((index) => String(index).padEnd(500_000))
    await streams.write(name, () => messages)
    let responses = 0
    function counted(url, init) {
      responses += 1
      return fetch(url, init)
    }
    const history = await new Headwater({ ...options, fetch: counted }).history(name)
    assert.deepEqual(history.messages, messages)
    assert.equal(history.reason, "completed")
    assert.ok(responses > 1)
  })

  await check("names are escaped, and listed names work again", async (prefix) => {
    const names = ["a b", "a?b", "a#b", "a\\b", "100%", "a%2Fb", "a/b", "a+b&c", "münchen 😀", "a\tb", "[a]"]
    for (const name of names) await streams.write(`${prefix.slice(1)}/${name}`, () => [name])
    const found = []
    for await (const { name } of streams.list(`${prefix}/`)) await collect(readUrl(await streams.signUrl(name)), found)
    assert.deepEqual(found.sort(), names.sort())
    assert.equal((await collect(streams.list(`${prefix}/a+`))).length, 1)
    for (const name of ["", "/", "/a/../b", "/a/%2e%2E", "/a/.", "/a/__ds/trim", "/\ud83d"]) {
      await assert.rejects(streams.delete(name), { code: "invalid-argument" }, name)
    }
  })

  await check("a listing pages in both directions, and shows how streams ended", async (prefix) => {
    const names = range(105).map((index) => `${prefix}/${1000 + index}`)
    await Promise.all(names.map((name) => streams.create(name)))
    await streams.stop(names[0])
    let pages = 0
    function shrinkPages(url, init) {
      pages += 1
      return fetch(url.replace("limit=1000", "limit=50"), init)
    }
    const paged = new Headwater({ ...options, fetch: shrinkPages })
    assert.deepEqual(
      (await collect(paged.list(prefix))).map(({ name }) => name),
      names,
    )
    assert.equal(pages, 3)
    const backwards = await eventually(async () => {
      const rows = await collect(paged.list(prefix, { order: "desc" }))
      assert.equal(rows.at(-1).reason, "stopped")
      return rows
    })
    assert.deepEqual(
      backwards.map(({ name }) => name),
      names.toReversed(),
    )
    const { createdAt, ...row } = backwards[0]
    assert.deepEqual(row, { name: names.at(-1), contentType: "application/json", reason: undefined })
    assert.ok(createdAt.getTime() > 0)
  })

  await check("invalid options are refused before any request", async (name) => {
    const invalid = { code: "invalid-argument" }
    for (const url of [undefined, [], "localhost:4437", "http://user:secret@host", "http://host/?a"]) {
      assert.throws(() => new Headwater({ url }), invalid)
    }
    assert.throws(() => new Headwater({ ...options, timeout: NaN }), invalid)
    const offline = new Headwater({ ...options, fetch: assert.fail })
    assert.throws(() => offline.read(name, { offset: "" }), invalid)
    await assert.rejects(offline.write(name, [1]), invalid)
    await assert.rejects(
      offline.write(name, () => [1], { closeAfter: 0.5 }),
      invalid,
    )
    await assert.rejects(offline.create(name, { expiresAt: new Date(NaN) }), invalid)
    await assert.rejects(offline.history(name, { before: "-1" }), invalid)
  })
}
