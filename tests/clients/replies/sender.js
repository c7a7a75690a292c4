// When the client batches, and what it does if a batch fails. Needs no server.
import assert from "node:assert/strict"
import { execFileSync } from "node:child_process"
import { PassThrough } from "node:stream"
import { setImmediate as nextTurn } from "node:timers/promises"
import { check, eventually, gate, pass, range } from "./common.js"
import { Mock } from "./mock.js"

/** With this delay, whatever gathers waits until something else ends the round. */
const HOUR = 3600
const NAMES = ["/chat/a", "/chat/b", "/chat/c"]

// The client's clock moves only when a check says so. Its pauses and renewals then do not depend on the machine's load.
let clock = 1000
performance.now = () => clock
const advance = (seconds) => (clock += seconds * 1000)

const appendToAll = (streams, message, names = NAMES) => Promise.all(names.map((name) => streams.append(name, message)))
const pathsOf = ({ entries }) => entries.map(({ path }) => path)

function allHold(mock, messages, names = NAMES) {
  for (const name of names) assert.deepEqual(mock.messages(name), messages, name)
}

/** Waits for everything that needs no timer. */
async function settle() {
  for (let turn = 0; turn < 10; turn++) await nextTurn()
}

function startReplies(streams, names = NAMES) {
  const sources = names.map(() => new PassThrough({ objectMode: true }))
  const writes = names.map((name, index) => streams.write(name, () => sources[index]))
  async function produce(...messages) {
    for (const message of messages) {
      for (const source of sources) source.write(message)
      await settle()
    }
  }
  async function finish() {
    for (const source of sources) source.end()
    for (const writing of writes) assert.deepEqual(await writing, { reason: "completed" })
  }
  return { sources, produce, finish }
}

await check("a lone reply sends single requests at once", async (name) => {
  const mock = new Mock()
  const reply = startReplies(mock.client({ batchDelay: HOUR }), [name])
  await reply.produce(1, 2, 3, 4)
  assert.deepEqual(mock.singles, [name, name, name, name])
  await reply.finish()
})

await check("tokens gather, but first tokens, sequential appends, stops and closes do not", async () => {
  const mock = new Mock()
  const streams = mock.client({ batchDelay: HOUR })
  const replies = startReplies(streams)
  await replies.produce(1, 2, 3, 4)
  const late = startReplies(streams, ["/late"])
  await late.produce(1)
  allHold(mock, [1], ["/late"])
  await streams.stop("/other")
  async function appendInTurn(name) {
    for (const message of range(5)) await streams.append(name, message)
  }
  await appendInTurn("/log")
  await Promise.all(["/log/a", "/log/b"].map(appendInTurn))
  allHold(mock, [1, 2])
  await replies.finish()
  allHold(mock, [1, 2, 3, 4])
  assert.deepEqual(mock.requests.at(-1).entries[2].json, [3, 4])
  await late.finish()
})

await check("a large backlog does not gather", async () => {
  const mock = new Mock()
  const replies = startReplies(mock.client({ batchDelay: HOUR }))
  const messages = [1, 2, 3, "x".repeat(20_000)]
  await replies.produce(...messages)
  allHold(mock, messages)
  assert.deepEqual(mock.singles, NAMES)
  await replies.finish()
})

await check("many callers that append in turn share batches without gathering", async () => {
  const mock = new Mock()
  const streams = mock.client({ batchDelay: HOUR })
  const names = range(50).map((index) => `/${index}`)
  await Promise.all(
    names.map(async (name) => {
      for (const message of range(10)) await streams.append(name, message)
    }),
  )
  allHold(mock, range(10), names)
  assert.ok(mock.requests.length <= 20, String(mock.requests.length))
})

await check("gathered tokens and renewals leave after the delay", async () => {
  const mock = new Mock()
  const replies = startReplies(mock.client())
  await replies.produce(1, 2, 3)
  await eventually(() => allHold(mock, [1, 2, 3]))
  await eventually(() => {
    advance(1)
    assert.ok(mock.batches.some(({ entries }) => entries.every(({ renew }) => renew)))
  })
  await replies.finish()
})

await check("the root is the deepest shared directory", async () => {
  const cases = [
    [["/a/b/1", "/a/b/%C3%A9%2F"], "/a/b/"],
    [["/a/b/1", "/a/bc/1"], "/a/"],
    [["/a/b/1", "/a/b"], "/a/"],
    [["/a/1", "/b"], "/"],
  ]
  for (const [names, root] of cases) {
    const mock = new Mock()
    await appendToAll(mock.client({ url: "http://one.test/prefix" }), 1, names)
    assert.equal(mock.batches[0].url, `http://one.test/prefix${root}__ds/appends`)
    for (const name of names) assert.deepEqual(mock.messages(`/prefix${name}`), [1])
  }
})

await check("odd names and a stream's second call go alone", async () => {
  const mock = new Mock()
  const alone = ["/chat//a", "/chat/", "/chat/a"]
  await appendToAll(mock.client(), 1, [...NAMES, ...alone])
  assert.deepEqual(mock.batches.map(pathsOf), [NAMES])
  assert.deepEqual(mock.singles, alone)
})

await check("batches keep to the server's limits", async () => {
  for (const [count, message] of Object.entries({ 2500: 1, 100: "€".repeat(16_000) })) {
    const mock = new Mock()
    const names = range(count).map((index) => `/${index}`)
    await appendToAll(mock.client(), message, names)
    allHold(mock, [message], names)
    assert.ok(mock.requests.length < 10)
    for (const { entries, bytes } of mock.batches) assert.ok(entries.length <= 1000 && bytes <= 1024 * 1024)
  }
})

await check("a result counts as the entry's first attempt", async () => {
  const mock = new Mock()
  const results = {
    "/busy": { status: 503, problem: { code: "unavailable", detail: "no owner" } },
    "/limited": { status: 429, headers: { "retry-after": "3600" }, problem: { code: "rate-limited" } },
    "/closed": { status: 409, problem: { code: "closed", detail: "it is closed" } },
    "/odd": { status: 200 },
  }
  mock.onEntry = ({ path }, { isBatch }) => isBatch && results[path]
  const streams = mock.client()
  await Promise.all([
    appendToAll(streams, 1, ["/fine", "/busy"]),
    assert.rejects(streams.append("/limited", 1), { code: "rate-limited", status: 429 }),
    assert.rejects(streams.append("/closed", 1), { code: "closed", message: "cannot append to /closed: it is closed" }),
    assert.rejects(streams.append("/odd", 1), { code: "bad-response" }),
  ])
  assert.deepEqual(mock.singles, ["/busy"])
  assert.equal(mock.requests[1].url, "http://two.test/busy")
  assert.deepEqual(mock.retries.map(String), ["HeadwaterError: cannot append to /busy: no owner"])
})

await check("a stream that only its own URL reaches stays out of batches", async () => {
  for (const status of [403, 404]) {
    const mock = new Mock()
    mock.onEntry = ({ path }, { isBatch }) => isBatch && path === NAMES[0] && { status }
    const streams = mock.client({ retryFor: 0 })
    for (const message of [1, 2]) await appendToAll(streams, message)
    allHold(mock, [1, 2])
    assert.deepEqual(mock.batches.map(pathsOf), [NAMES, NAMES.slice(1)])
  }
})

await check("entries without a result are repeated alone", async () => {
  const mock = new Mock()
  mock.onBatch = async (respond) => new Response((await respond().text()).slice(0, -10))
  await appendToAll(mock.client({ retryFor: 0 }), 1)
  allHold(mock, [1])
  assert.deepEqual(mock.singles, NAMES.slice(2))
})

await check("an expired token is renewed", async () => {
  const mock = new Mock()
  let token = "old"
  const streams = mock.client({ token: () => token })
  await appendToAll(streams, 1)
  token = "new"
  mock.onEntry = (entry, { authorization }) => authorization === "Bearer old" && { status: 401 }
  mock.onBatch = (respond) => (mock.batches.length === 2 ? new Response(null, { status: 401 }) : respond())
  await appendToAll(streams, 2)
  advance(1)
  await appendToAll(streams, 3)
  allHold(mock, [1, 2, 3])
  assert.equal(mock.batches[2].authorization, "Bearer new")
})

/** Appends once a second for a minute, and returns how many batches were tried. They must then work again. */
async function batchesDespite(failure) {
  const mock = new Mock()
  mock.onBatch = failure
  const streams = mock.client({ retryFor: 0 })
  for (const message of range(60)) {
    await appendToAll(streams, message)
    await settle()
    advance(1)
  }
  allHold(mock, range(60))
  const tried = mock.batches.length
  mock.onBatch = (respond) => respond()
  advance(60)
  await appendToAll(streams, 60)
  assert.ok(mock.requests.at(-1).isBatch)
  return tried
}

await check("a refused route is tried again after a minute", async () => {
  for (const status of [204, 302, 400, 403, 404, 405, 413, 501]) {
    assert.equal(await batchesDespite(() => new Response(null, { status })), 1, String(status))
  }
  for (const body of ["<h1>Welcome</h1>\n", "{}\n", "null\n", '{"index":3,"status":204}\n', '{"index":0}\n']) {
    assert.equal(await batchesDespite(() => new Response(body)), 1, body)
  }
})

await check("a failing route is tried ever less often", async () => {
  const responses = [401, 429, 502].map((status) => () => new Response(null, { status }))
  const failures = [...responses, () => Promise.reject(new TypeError("reset")), gate]
  for (const failure of failures) assert.equal(await batchesDespite(failure), 5)
})

await check("a slow stream holds up no other", async () => {
  for (const isBuffered of [false, true]) {
    const mock = new Mock()
    const recovered = gate()
    mock.onEntry = ({ path }) => path === "/slow" && recovered
    if (isBuffered) mock.onBatch = async (respond) => new Response(await respond().text())
    const streams = mock.client({ timeout: HOUR })
    const slow = [streams.append("/slow", 1)]
    await appendToAll(streams, 1)
    assert.equal(mock.singles.includes(NAMES[0]), isBuffered)
    await eventually(() => assert.ok(mock.singles.includes("/slow")))
    advance(1)
    slow.push(streams.append("/slow", 2))
    await appendToAll(streams, 2)
    assert.deepEqual(pathsOf(mock.batches[1]), NAMES)
    recovered.open()
    await Promise.all(slow)
    allHold(mock, [1, 2], [...NAMES, "/slow"])
  }
})

await check("a freeze during a batch repeats nothing", async () => {
  const mock = new Mock()
  mock.onBatch = async (respond) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 700)
    advance(HOUR)
    await nextTurn()
    return respond()
  }
  await appendToAll(mock.client(), 1)
  assert.equal(mock.requests.length, 1)
})

await check("a round does not depend on the timer of its first reply", async () => {
  const mock = new Mock()
  const replies = startReplies(mock.client())
  await replies.produce(1, 2)
  const { setTimeout } = globalThis
  globalThis.setTimeout = () => undefined
  replies.sources[0].write(3)
  await settle()
  globalThis.setTimeout = setTimeout
  replies.sources[1].write(3)
  await eventually(() => assert.deepEqual(mock.messages(NAMES[1]), [1, 2, 3]))
  await replies.finish()
})

await check("in workerd, an append outlasts one whose request has ended", () => {
  const program = `globalThis.WebSocketPair = class {}
    const mock = new (await import("${new URL("mock.js", import.meta.url)}")).Mock()
    mock.onEntry = ({ json }) => json[0] === 1 && new Promise(() => undefined)
    const streams = mock.client({ timeout: 0.1, retryFor: 0 })
    const { setTimeout } = globalThis
    globalThis.setTimeout = () => 0
    void streams.append("/a", 1)
    await new Promise(setImmediate)
    globalThis.setTimeout = setTimeout
    await Promise.all([2, 3, 4].map((message) => streams.append("/a", message)))
    console.log(JSON.stringify(mock.requests.map(({ entries }) => entries[0].json)))`
  const output = execFileSync(process.execPath, ["--input-type=module", "--eval", program])
  assert.deepEqual(JSON.parse(output), [[1], [2], [3], [4]])
})

await check("batches can be off, are off in workerd, and leave no timer", () => {
  function batchesInNewProcess(setup, batchDelay) {
    const program = `${setup}
      const mock = new (await import("${new URL("mock.js", import.meta.url)}")).Mock()
      const streams = mock.client({ batchDelay: ${batchDelay}, timeout: ${HOUR} })
      await Promise.all(["/a", "/b"].map((name) => streams.write(name, () => [1, 2])))
      console.log(JSON.stringify(mock.batches.length))`
    return Number(execFileSync(process.execPath, ["--input-type=module", "--eval", program]))
  }
  assert.equal(batchesInNewProcess("", HOUR), 2)
  assert.equal(batchesInNewProcess("", null), 0)
  assert.equal(batchesInNewProcess("globalThis.WebSocketPair = class {}", HOUR), 0)
  for (const batchDelay of [-1, NaN])
    assert.throws(() => new Mock().client({ batchDelay }), { code: "invalid-argument" })
})
await pass()
