// Writes 30 MB and reads it with `live: false`, which sends a single request.
//
// Arguments: base URLs of nodes. Prints the number of messages read through each.
import assert from "node:assert/strict"
import { DurableStream, stream } from "@durable-streams/client"
import { end } from "../end.js"

const BATCH = 1000
const contentType = "application/json"
const urls = process.argv.slice(2).map((base) => `${base}/large`)

await DurableStream.create({ url: urls[0], contentType })
for (let batch = 0; batch < 30; batch++) {
  const messages = Array.from({ length: BATCH }, (_, i) => ({ id: batch * BATCH + i, text: "x".repeat(1000) }))
  const request = { method: "POST", headers: { "content-type": contentType }, body: JSON.stringify(messages) }
  assert.equal((await fetch(urls[0], request)).status, 204)
}

const counts = []
for (const url of urls) {
  const messages = await (await stream({ url, live: false })).json()
  assert.ok(messages.every((message, index) => message.id === index))
  counts.push(messages.length)
}
end(counts)
