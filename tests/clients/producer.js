// The official producer with its default settings, and without retries. It appends `[number, padding]` until a line
// arrives on stdin.
//
// Arguments: the URL of the stream, a token or "", and optionally "auto-claim". Prints each error, and at the end the
// number of messages and those that were acknowledged.
import { once } from "node:events"
import { setTimeout } from "node:timers/promises"
import { DurableStream, IdempotentProducer } from "@durable-streams/client"

const [url, token, mode] = process.argv.slice(2)
const headers = token ? { authorization: `Bearer ${token}` } : {}
const stream = new DurableStream({ url, headers, contentType: "application/json", warnOnHttp: false })

const acknowledged = []
const errors = new Set()
const producer = new IdempotentProducer(stream, "default", {
  autoClaim: mode === "auto-claim",
  // Only observes.
  fetch: async (target, options) => {
    const response = await fetch(target, options)
    if (response.ok) acknowledged.push(...JSON.parse(options.body).map(([number]) => number))
    return response
  },
  onError: (error) => {
    if (!errors.has(String(error))) console.log(JSON.stringify({ error: String(error) }))
    errors.add(String(error))
  },
})

let isDone = false
once(process.stdin, "data").then(() => (isDone = true))
let sent = 0
for (; !isDone; sent++) {
  // Some batches are too large to be forwarded together with others.
  producer.append(JSON.stringify([sent, "x".repeat(sent % 100 === 99 ? 20_000 : 0)]))
  await setTimeout(5)
}
await producer.flush()
console.log(JSON.stringify({ sent, acknowledged, errors: [...errors] }))
process.stdin.destroy()
