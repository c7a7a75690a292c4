// Moves 1,000 streams from the reference server while they are written to, and kills the command twice.
import { randomBytes } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { end } from "../end.js"
import { JSON_TYPE, append, assertCopied, create, exists, file, headwater, read, reference, start } from "./common.js"

const TYPES = [JSON_TYPE, "text/plain; charset=utf-8", "application/octet-stream"]
const SETTINGS = [
  {},
  {},
  { "stream-ttl": "7200" },
  { "stream-expires-at": new Date(Date.now() + 86_400_000).toISOString() },
  { "stream-closed": "true" },
]
const [from, to] = [`${reference}/v1/stream/`, `${headwater}/moved/`]
const streams = Array.from({ length: 1000 }, (_, index) => ({
  name: String(index).padStart(3, "0"),
  type: TYPES[index % TYPES.length],
  settings: SETTINGS[index % SETTINGS.length],
}))

let written = 0
function data(type) {
  const id = ++written
  const messages = [{ id, text: '"],ü' }, [id, [id]], { headers: { operation: "insert" } }]
  if (type === JSON_TYPE) return JSON.stringify(messages)
  return type.startsWith("text/") ? `line ${id} ü\r\n` : randomBytes(1 + (id % 300))
}

for (const [index, { name, type, settings }] of streams.entries()) {
  await create(from + name, type, index % 7 === 6 ? undefined : data(type), settings)
}

const open = streams.filter(({ settings }) => !settings["stream-closed"])
let isWriting = true
async function write() {
  for (let count = 1; isWriting; count++) {
    // Every second append goes to the first streams, which each run has to resume.
    const { name, type } = open[count % 2 ? count % 9 : (count * 37) % open.length]
    await append(from + name, type, data(type))
    await sleep(10)
  }
}
const writer = write()

const args = [from, to, "--names", file("names", streams.map(({ name }) => name).join("\n")), "--follow"]
for (const reached of ["200", "600"]) {
  const run = start(args)
  await run.until(() => exists(to + reached))
  run.kill("SIGKILL")
  await run.ends("SIGKILL")
}

const run = start(args)
await run.until(() => /following 800 open streams, lag \d/.test(run.stderr))
await append(`${from}001`, TYPES[1], "followed")
await run.until(async () => (await read(`${to}001`)).includes("followed"))

// The cut-over: what was written before the signal is copied.
isWriting = false
await writer
await append(`${from}997`, TYPES[1], "the end", { "stream-closed": "true" })
run.kill("SIGINT")
await run.ends(0, /copied 1000 of 1000 streams/)
for (let first = 0; first < streams.length; first += 20) {
  await Promise.all(streams.slice(first, first + 20).map(({ name }) => assertCopied(from + name, to + name)))
}
end("passed")
