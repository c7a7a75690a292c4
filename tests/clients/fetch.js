// Uses the protocol with Node's `fetch` and no library, through a node that redirects.
//
// Argument: the URL of a new stream. Prints the result of each step as one line of JSON.
import { end } from "./end.js"

const [url] = process.argv.slice(2)
const type = { "content-type": "text/plain" }
const steps = {}

async function step(name, target, options) {
  try {
    const response = await fetch(target, options)
    const body = await response.text()
    const next = response.headers.get("stream-next-offset")
    steps[name] = { status: response.status, redirected: response.redirected, next, body }
  } catch (error) {
    steps[name] = { error: String(error.cause ?? error) }
  }
  return steps[name]
}

await step("create", url, { method: "PUT", headers: type })
await step("text", url, { method: "POST", headers: type, body: "one," })
await step("bytes", url, { method: "POST", headers: type, body: new TextEncoder().encode("two,") })
// A streamed body cannot be resent, so a redirect must cause an error and never a partial append.
const parts = new ReadableStream({
  start(controller) {
    controller.enqueue(new TextEncoder().encode("three,"))
    controller.close()
  },
})
await step("stream", url, { method: "POST", headers: type, body: parts, duplex: "half" })
const { next } = await step("read", `${url}?offset=-1`)
const waiting = step("long-poll", `${url}?offset=${next}&live=long-poll`)
await step("close", url, { method: "POST", headers: { ...type, "stream-closed": "true" }, body: "last" })
await waiting
await step("events", `${url}?offset=-1&live=sse`)
await step("head", url, { method: "HEAD" })

// The content type does not show whether a body can be sent twice.
const messages = `${url}-json`
const json = { "content-type": "application/json" }
const post = (name, body, headers) =>
  step(name, messages, { method: "POST", headers: { ...json, ...headers }, body, duplex: "half" })
await fetch(messages, { method: "PUT", headers: json })
await post("json text", "1")
await post("json bytes", new TextEncoder().encode("2"))
await post("json stream", new Blob(["3"]).stream())
await post("own agent", Buffer.from("4"), { "user-agent": "chat/1.0" })
await post("follows", "5", { "headwater-follow-redirects": "1" })
await step("messages", `${messages}?offset=-1`)

await step("delete", url, { method: "DELETE" })
await step("gone", url)
end(steps)
