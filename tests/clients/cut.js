// Prints whether this Node's `fetch` reports a chunked response with `Connection: close` that is cut.
import { once } from "node:events"
import { createServer } from "node:http"
import { end } from "./end.js"

const server = createServer((request, response) => {
  response.writeHead(200, { connection: "close" }).write("a part", () => response.socket.end())
})
await once(server.listen(0, "127.0.0.1"), "listening")
const response = await fetch(`http://127.0.0.1:${server.address().port}`)
const [body] = await Promise.allSettled([response.text()])
end({ is_reported: body.status === "rejected" })
