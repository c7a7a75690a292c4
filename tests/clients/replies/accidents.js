// Copies of a process, and proxies that lose a response, against one container.
import assert from "node:assert/strict"
import { mock } from "node:test"
import { deleteChat } from "../../../host/client/typescript/dist/ai-sdk/index.js"
import { check, gate, Headwater, holds, pass, range, stored } from "./common.js"
import { startContainer, TOKEN } from "./servers.js"

const { url } = await startContainer()
const options = { url, token: TOKEN, timeout: 300 }
const streams = new Headwater(options)
const START = Date.now()

const codesOf = async (calls) => (await Promise.allSettled(calls)).map(({ reason }) => reason?.code)
const messagesOf = async (name) => (await streams.history(name)).messages
const respond = (status) => new Response(null, { status })
const shareRandomness = () => mock.method(crypto, "getRandomValues", (array) => array.fill(7))

/** Returns clients in the state that copies have after a snapshot. Their first append is stored once. */
async function copiesAfterAppend(name, count) {
  await streams.create(name)
  const copies = range(count).map(() => new Headwater(options))
  shareRandomness()
  mock.method(Date, "now", () => START)
  mock.method(performance, "now", () => 0)
  for (const copy of copies) await copy.append(name, "before")
  mock.restoreAll()
  assert.deepEqual(await messagesOf(name), ["before"])
  return copies
}

await check("copies that have not appended store everything", async (name) => {
  await streams.create(name)
  const copies = range(8).map(() => new Headwater(options))
  shareRandomness()
  for (const [number, copy] of copies.entries()) await copy.append(name, number)
  mock.restoreAll()
  assert.deepEqual(await messagesOf(name), range(8))
})

await check("copies that take turns store everything", async (name) => {
  const copies = await copiesAfterAppend(name, 4)
  let time = START
  mock.method(Date, "now", () => time)
  for (const number of range(8)) {
    time += 10
    await copies[number % 4].append(name, number)
  }
  mock.restoreAll()
  assert.deepEqual(await messagesOf(name), ["before", ...range(8)])
})

const STATES = {
  "a clock that has stepped back": () => mock.method(Date, "now", () => START - 60_000),
  "the same clocks": () => [mock.method(Date, "now", () => START), mock.method(performance, "now", () => 0)],
  "the same time and randomness": () => [mock.method(Date, "now", () => START), shareRandomness()],
}
for (const [state, enter] of Object.entries(STATES)) {
  await check(`an append of copies with ${state} is stored or fails`, async (name) => {
    const copies = await copiesAfterAppend(name, 8)
    enter()
    const codes = await codesOf(copies.map((copy, number) => copy.append(name, number)))
    mock.restoreAll()
    const succeeded = range(8).filter((number) => codes[number] === undefined)
    assert.deepEqual((await messagesOf(name)).slice(1).sort(), succeeded)

    for (const number of range(8).filter((number) => codes[number] !== undefined)) {
      assert.equal(codes[number], "producer-fenced")
      await copies[number].append(name, number)
    }
    assert.deepEqual((await messagesOf(name)).slice(1).sort(), range(8))
  })
}

await check("a client goes on when its clock jumps in either direction", async (name) => {
  const [client] = await copiesAfterAppend(name, 1)
  const days = [1, -1, 365, 0]
  for (const day of days) {
    mock.method(Date, "now", () => START + day * 86_400_000)
    await client.append(name, day)
    mock.restoreAll()
  }
  assert.deepEqual(await messagesOf(name), ["before", ...days])
})

await check("of two copies of a write that has sent nothing, one fails", async (name) => {
  const begun = [gate(), gate()]
  const ended = gate()
  shareRandomness()
  const writes = range(2).map((number) =>
    new Headwater(options).write(name, async function* () {
      await begun[number]
      yield number
      await ended
    }),
  )
  await Promise.all(writes.map(({ created }) => created))
  begun[0].open()
  await stored(streams, name, 1)
  begun[1].open()
  await assert.rejects(writes[1], { code: "already-written" })
  ended.open()
  await writes[0]
  mock.restoreAll()
  await holds(streams.read(name), [0])
})

/** The results of a batch then arrive together, so that its streams share the next one too. */
async function buffered(response) {
  return new Response((await response.text()) || null, response)
}

// On a stalled machine, no entry may give up on its batch.
mock.timers.enable({ apis: ["setInterval"] })

/**
 * Appends 1, 2 and 3 to each stream in one request, which for several streams is a batch. `first` responds to it, and
 * may deliver it. Each retry gets `refusal`, but smaller requests pass. Returns the errors' codes.
 */
async function appendThroughProxy(names, first, refusal) {
  let isFirst = true
  async function send(url, init) {
    if (!init.body?.includes("[1,2,3]")) return buffered(await fetch(url, init))
    if (!isFirst) return respond(refusal)
    isFirst = false
    assert.equal(url.endsWith("/__ds/appends"), names.length > 1)
    return first(async () => (await fetch(url, init)).text())
  }

  const client = new Headwater({ ...options, fetch: send })
  for (const name of names) await client.create(name)
  // A first append leaves at once, and the later ones share the next request.
  const steps = names.map((name) => client.append(name, 0))
  const calls = names.flatMap((name) => [1, 2, 3].map((message) => client.append(name, message)))
  await Promise.all(steps)
  return codesOf(calls)
}

const LOSSES = {
  504: () => respond(504),
  408: () => respond(408),
  "a proxy's 404": () => respond(404),
  "a broken connection": () => Promise.reject(new TypeError("the response was lost")),
}
for (const [loss, lose] of Object.entries(LOSSES)) {
  await check(`appends are not split after ${loss}`, async (prefix) => {
    for (const [refusal, count] of [
      [403, 1],
      [401, 1],
      [415, 1],
      [400, 2],
      [413, 2],
    ]) {
      const names = range(count).map((index) => `${prefix}/${refusal}/${index}`)
      const codes = await appendThroughProxy(names, (deliver) => deliver().then(lose), refusal)
      for (const name of names) assert.deepEqual(await messagesOf(name), range(4))
      assert.deepEqual(new Set(codes), new Set(["outcome-unknown"]))
    }
  })
}

await check("appends are split after mere refusals", async (prefix) => {
  for (const [status, count] of [
    [429, 1],
    [403, 2],
  ]) {
    const names = range(count).map((index) => `${prefix}/${status}/${index}`)
    assert.deepEqual(new Set(await appendThroughProxy(names, () => respond(status), 413)), new Set([undefined]))
    for (const name of names) assert.deepEqual(await messagesOf(name), range(4))
  }
})

/** A client whose first request with this method gets 502, after its effect and after a successor has the name. */
function losingResponse(method, name) {
  let isFirst = true
  async function send(url, init) {
    const response = await fetch(url, init)
    if (init.method !== method || !isFirst) return response
    isFirst = false
    await streams.delete(name)
    await streams.create(name)
    await streams.append(name, "successor")
    return respond(502)
  }
  return new Headwater({ ...options, fetch: send })
}

const ENDINGS = {
  delete: (name) => losingResponse("DELETE", name).delete(name),
  stop: (name) => assert.rejects(losingResponse("POST", name).stop(name), { code: "deleted" }),
  deleteChat: (name, prefix) => deleteChat(losingResponse("DELETE", name), prefix),
}
for (const [ending, end] of Object.entries(ENDINGS)) {
  await check(`a retry of ${ending} spares the successor`, async (prefix) => {
    const name = `${prefix}/@headwater-turns-0`
    await streams.create(name)
    await end(name, prefix)
    const { messages, reason } = await streams.history(name)
    assert.deepEqual([messages, reason], [["successor"], undefined])
  })
}

await check("a TTL of 0 is refused", async (name) => {
  await assert.rejects(streams.create(name, { ttl: 0 }), { code: "invalid-argument" })
  await assert.rejects(
    streams.write(name, () => [1], { ttl: 0 }),
    { code: "invalid-argument" },
  )
})
await pass()
