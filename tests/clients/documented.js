// Runs the producer of docs/clients.md.
//
// Arguments: the URL of the stream, the first number to append, and the one after the last. Prints any error.
import { readFileSync } from "node:fs"
import { createFetchWithBackoff, DurableStream, IdempotentProducer } from "@durable-streams/client"

const [url, from, to] = process.argv.slice(2)
const page = readFileSync(new URL("../../docs/clients.md", import.meta.url), "utf8")
const snippet = page.split("```").find((block) => block.startsWith("js") && block.includes("IdempotentProducer"))
const scope = {
  createFetchWithBackoff,
  IdempotentProducer,
  stream: new DurableStream({ url, contentType: "application/json", warnOnHttp: false }),
  id: "documented",
  messages: Array.from({ length: to - from }, (_, index) => Number(from) + index),
}
const AsyncFunction = (async () => {}).constructor
try {
  await new AsyncFunction(...Object.keys(scope), snippet.slice("js".length))(...Object.values(scope))
  console.log(JSON.stringify({ error: null }))
} catch (error) {
  console.log(JSON.stringify({ error: String(error) }))
}
