// A backend or the commands write through Traefik while the server behind it is replaced.
//
// Further arguments: Python, Traefik, its port, and `commands` or a name in `apps.js`.
import assert from "node:assert/strict"
import { once } from "node:events"
import { APPS } from "./apps.js"
import { check, collect, eventually, Headwater, pass, range } from "./common.js"
import { binary, extraArguments, start, TOKEN } from "./servers.js"
import { startBehindTraefik } from "./traefik.js"

/** A token each 100 ms and a round each 20 ms: of six replies in one process, two must share a batch. */
const REPLIES = 12

const [python, traefik, port, subject] = extraArguments
const proxy = await startBehindTraefik(traefik, port)
const streams = new Headwater({ url: proxy.url, token: TOKEN, retryFor: 300 })

async function checkApp({ begin, token, tokensOf = (messages) => messages, isAlone = false, spans }) {
  const replies = []

  /** Waits until each reader has further tokens, and the backend has sent further batches. */
  async function progress() {
    const counts = replies.map(({ seen }) => seen.length)
    const batches = proxy.batches()
    await eventually(() =>
      replies.forEach(({ seen }, index) => assert.ok(seen.length > counts[index] + 5, "no tokens")),
    )
    if (!isAlone) await eventually(() => assert.ok(proxy.batches() > batches, "no batches"))
  }

  await check("replies begin", async () => {
    for (const reply of await Promise.all(range(isAlone ? 3 : REPLIES).map(begin))) {
      const reader = streams.read(reply.name, { waitFor: 300 })
      const seen = []
      replies.push({ ...reply, reader, seen, reading: collect(reader, seen) })
    }
  })
  await check("replies progress", progress)
  await check("the server is replaced", async () => {
    const refused = ({ name }) => Promise.all(["GET", "POST"].map((method) => proxy.refuses(method, name)))
    await proxy.replace(() => Promise.all(replies.map(refused)))
  })
  await check("replies go on", progress)

  await check("replies are exact", async () => {
    for (const { name, stop, reader, reading } of replies) {
      await stop()
      const messages = await reading
      const tokens = tokensOf(messages)
      assert.deepEqual(tokens, range(Math.max(tokens.length, 10)).map(token))
      assert.equal(reader.reason, "stopped")
      assert.deepEqual((await streams.history(name)).messages, messages)
    }
    if (isAlone) assert.equal(proxy.batches(), 0)
    if (!spans) return
    assert.ok(spans().length > 0, "nothing is traced")
    const appends = spans().filter((name) => /^(POST$|fetch POST)/.test(name))
    assert.deepEqual(appends, [])
  })
}

function startCommand(...words) {
  const child = start(binary, words, { env: { HEADWATER_URL: proxy.url, HEADWATER_TOKEN: TOKEN } })
  const command = { stdin: child.stdin, output: "", closed: once(child, "close") }
  child.stdout.on("data", (data) => (command.output += data))
  return command
}

async function checkCommands() {
  const lines = range(30).map((number) => `${number}\n`)
  await streams.create("/lines")
  await streams.create("/old")
  const writers = [startCommand("run", "/job", "--", "cat"), startCommand("append", "/lines", "--lines", "--close")]
  const readers = ["/job", "/lines"].map((name) => startCommand("tail", name, "--wait"))
  const write = (from, to) => writers.forEach(({ stdin }) => stdin.write(lines.slice(from, to).join("")))
  const allPrint = (count) => readers.forEach(({ output }) => assert.equal(output, lines.slice(0, count).join("")))

  await check("three lines", async () => {
    write(0, 3)
    await eventually(() => allPrint(3))
  })
  let deleting
  await check("the server is replaced", () =>
    proxy.replace(async () => {
      write(3, 20)
      deleting = streams.delete("/old")
      await proxy.refuses("HEAD", "/old")
      for (const name of ["/job", "/lines"]) {
        for (const method of ["GET", "POST"]) await proxy.refuses(method, name)
      }
    }),
  )
  await check("all lines", async () => {
    write(20)
    for (const { stdin } of writers) stdin.end()
    for (const { closed } of [...writers, ...readers]) assert.deepEqual(await closed, [0, null])
    allPrint(30)
    await deleting
    await assert.rejects(streams.history("/old"), { code: "not-found" })
  })
}

if (subject === "commands") await checkCommands()
else await checkApp(await APPS[subject](proxy.url, python))
await pass()
