// Two backends, in TypeScript and in Python, which each write and follow 100 replies.
//
// A backend has the methods `progress` and `finish`. Both return how many `retries` and successful `batches` it has had,
// and the `counts` of the messages that its sources have yielded.
import assert from "node:assert/strict"
import { createInterface } from "node:readline"
import { collect, counter, eventually, Headwater, inRepository, range } from "./common.js"
import { start } from "./servers.js"

const REPLIES = 100

function startTypeScript(prefix, clientOptions) {
  let retries = 0
  let batches = 0
  const clients = clientOptions.map((options) => {
    async function counted(url, init) {
      const response = await (options.fetch ?? fetch)(url, init)
      if (url.endsWith("/__ds/appends") && response.status === 200) batches += 1
      return response
    }
    return new Headwater({ ...options, fetch: counted, retryFor: 300, onRetry: () => retries++ })
  })
  const replies = range(REPLIES).map((index) => {
    const streams = clients[index % clients.length]
    const numbers = counter(100)
    const writing = streams.write(`${prefix}/${index}`, numbers.source, { closeAfter: 300 })
    const reader = streams.read(`${prefix}/${index}`, { waitFor: 300 })
    const seen = []
    return { numbers, writing, reader, seen, reading: collect(reader, seen) }
  })
  const report = () => ({ retries, batches, counts: replies.map(({ numbers }) => numbers.count) })

  async function progress() {
    const { counts } = report()
    await eventually(() =>
      replies.forEach(({ seen }, index) => assert.ok(seen.length >= counts[index] + 3, "no progress")),
    )
    return report()
  }
  async function finish() {
    for (const { numbers } of replies) numbers.finish()
    for (const { numbers, writing, reader, reading } of replies) {
      assert.deepEqual(await writing, { reason: "completed" })
      assert.deepEqual(await reading, range(numbers.count))
      assert.equal(reader.reason, "completed")
    }
    return report()
  }
  return { prefix, progress, finish }
}

function startPython(prefix, python, { url, token = "" }) {
  const program = inRepository("tests/clients/python_client/many_replies.py")
  const env = { PYTHONPATH: inRepository("host/client/python") }
  const child = start(python, ["-B", program, prefix, String(REPLIES), token, url].flat(), { env })
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  async function ask(command) {
    child.stdin.write(`${command}\n`)
    const { done, value } = await lines.next()
    assert.ok(!done, "the Python backend has exited")
    return JSON.parse(value)
  }
  return { prefix, progress: () => ask("progress"), finish: () => ask("finish") }
}

/** TypeScript spreads its replies over clients with these options. Python has one client, with the first. */
export function startBackends(python, clientOptions) {
  const backends = [startTypeScript("/typescript", clientOptions), startPython("/python", python, clientOptions[0])]

  /** Waits until each reader has messages that do not exist yet. */
  async function progress() {
    const reports = await Promise.all(backends.map((backend) => backend.progress()))
    console.log(JSON.stringify(reports, ["retries", "batches"]))
    return reports
  }

  /** Waits until both have sent another batch. After a refusal, that takes a minute. */
  async function progressInBatches() {
    const deadline = performance.now() + 120_000
    const before = await progress()
    for (;;) {
      const reports = await progress()
      if (reports.every(({ batches }, index) => batches > before[index].batches)) return reports
      assert.ok(performance.now() < deadline, "a backend sends no batches")
    }
  }

  /** Ends the replies, and compares what was yielded, read and stored. */
  async function verify() {
    const reports = await Promise.all(backends.map((backend) => backend.finish()))
    const streams = new Headwater(clientOptions[0])
    for (const [index, { prefix }] of backends.entries()) {
      for (const reply of range(REPLIES)) {
        const { messages, reason } = await streams.history(`${prefix}/${reply}`)
        assert.deepEqual({ messages, reason }, { messages: range(reports[index].counts[reply]), reason: "completed" })
      }
    }
  }
  return { progress, progressInBatches, verify }
}
