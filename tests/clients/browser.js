// A page in headless Chromium, of another origin than every node: the official client, `fetch` by hand and
// `EventSource`, through a node that has no streams.
//
// Arguments: URL of that node, path of a stream that does not exist yet. Prints what the page saw as lines
// of JSON; a line on stdin ends the writing.
import { once } from "node:events"
import { readFile } from "node:fs/promises"
import { createServer } from "node:http"
import { launch } from "./chromium.js"
import { end } from "./end.js"

const [node, path] = process.argv.slice(2)

// The page's own server. Below /door it sends everything on to the node, as a balancer before a cluster may.
const scripts = {
  "/client.js": new URL(import.meta.resolve("@durable-streams/client")),
  "/tail.js": new URL("tail.js", import.meta.url),
}
const server = createServer(async (request, answer) => {
  if (request.url.startsWith("/door/")) {
    const location = node + request.url.slice("/door".length)
    answer.writeHead(307, { location, "cache-control": "no-store" }).end()
  } else if (request.url in scripts) {
    answer.writeHead(200, { "content-type": "text/javascript" }).end(await readFile(scripts[request.url]))
  } else {
    answer.writeHead(200, { "content-type": "text/html" }).end("<!doctype html><title>page</title>")
  }
})
server.listen(0, "127.0.0.1")
await once(server, "listening")
const origin = `http://127.0.0.1:${server.address().port}`

const chrome = await launch()
const page = await chrome.newPage()
await page.exposeFunction("say", (line) => console.log(JSON.stringify(line)))
page.on("pageerror", (error) => console.error(String(error)))
await page.goto(origin)

await page.evaluate(
  async ({ url, door }) => {
    const { DurableStream, IdempotentProducer, createFetchWithBackoff, stream } = await import("/client.js")
    const { tail } = await import("/tail.js")
    const quietly = { warnOnHttp: false }
    const handle = await DurableStream.create({ url, contentType: "application/json", ...quietly })
    await handle.append("0")

    // What a page may see of an answer that came through a redirect.
    const read = await fetch(`${url}?offset=-1`)
    const head = await handle.head()
    const next = read.headers.get("stream-next-offset")
    await say({ redirected: read.redirected, next, etag: read.headers.get("etag"), head: head.offset })

    const events = (name, from) => {
      const seen = []
      const source = new EventSource(`${from}?offset=-1&live=sse`)
      source.addEventListener("data", (event) => {
        seen.push(...JSON.parse(event.data))
        say({ reader: name, seen: seen.length })
      })
      return { source, seen }
    }
    window.sources = { direct: events("direct", url), door: events("door", door) }
    window.tails = ["sse", "long-poll"].map(async (live) => {
      const seen = []
      const take = (batch) => {
        seen.push(...batch.items)
        if (batch.items.length > 0) say({ reader: live, seen: seen.length })
      }
      await tail({ stream, url, live }, take, () => {})
      return seen
    })
    window.stop = false
    window.writing = (async () => {
      const repeating = createFetchWithBackoff((...what) => fetch(...what))
      const producer = new IdempotentProducer(handle, "page", { fetch: repeating, maxInFlight: 1 })
      let written = 1
      while (!window.stop) {
        producer.append(String(written++))
        // Each message is its own request, so on a busy machine an unbounded queue would take minutes to drain.
        await producer.flush()
        await new Promise((resolve) => setTimeout(resolve, 20))
      }
      await producer.close(String(written++))
      return written
    })()
  },
  { url: node + path, door: `${origin}/door${path}` },
)

await once(process.stdin, "data")
const result = await page.evaluate(async () => {
  window.stop = true
  const written = await window.writing
  const [sse, poll] = await Promise.all(window.tails)
  // An event source has no end of its own: the last answer to it must close it.
  const sources = Object.values(window.sources)
  while (sources.some(({ source }) => source.readyState !== EventSource.CLOSED)) {
    await new Promise((resolve) => setTimeout(resolve, 20))
  }
  return { written, sse, poll, direct: window.sources.direct.seen, door: window.sources.door.seen }
})
const gone = await page.evaluate(async (url) => {
  const deleted = await fetch(url, { method: "DELETE" })
  return [deleted.status, (await fetch(url)).status]
}, node + path)
await chrome.close()
end({ ...result, gone })
