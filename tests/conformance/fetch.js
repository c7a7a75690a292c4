// Node 20's own fetch fails on a redirect when the body is a byte array ("detached ArrayBuffer", in the
// undici 6 that it carries). The undici that later versions of Node carry replays it.
import { install } from "undici"
import { appendFileSync } from "node:fs"

install()

// The suite has no option for credentials. Its subscription workers send tokens of their own.
function withToken(options) {
  const token = process.env.HEADWATER_TOKEN
  if (!token) return options
  const headers = new Headers(options?.headers)
  if (!headers.has("authorization")) headers.set("authorization", `Bearer ${token}`)
  return { ...options, headers }
}

// Each answer that the suite gets goes into a file, for main.rs to hold against the OpenAPI description.
const sent = globalThis.fetch
globalThis.fetch = async (target, options) => {
  const answer = await sent(target, withToken(options))
  const line = {
    method: (options?.method ?? "GET").toUpperCase(),
    path: new URL(answer.url).pathname,
    status: answer.status,
    headers: [...answer.headers.keys()],
  }
  appendFileSync(process.env.HEADWATER_ANSWERS, JSON.stringify(line) + "\n")
  return answer
}
