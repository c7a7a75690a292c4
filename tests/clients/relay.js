// A relay as applications write it: it passes the browser's headers to `fetch` and returns the decoded body.
//
// Arguments: URL of a stream. Prints one line of JSON: the node's coding, and the text that the browser received.
import { once } from "node:events"
import { createServer } from "node:http"
import { end } from "./end.js"

const [url] = process.argv.slice(2)
let coding

const relay = createServer(async (request, response) => {
  const headers = { "accept-encoding": request.headers["accept-encoding"], via: "1.1 relay" }
  const upstream = await fetch(url, { headers })
  coding = upstream.headers.get("content-encoding")
  response.writeHead(upstream.status, { "content-type": upstream.headers.get("content-type") })
  response.end(new Uint8Array(await upstream.arrayBuffer()))
})
await once(relay.listen(0, "127.0.0.1"), "listening")

const browser = { "accept-encoding": "gzip, deflate, br, zstd" }
const response = await fetch(`http://127.0.0.1:${relay.address().port}`, { headers: browser })
const text = await response.text()
end({ coding, text })
