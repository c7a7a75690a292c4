// Wraps the `fetch` that the suite uses.
import { appendFileSync } from "node:fs"

// The suite has no option for credentials. Its subscription workers send tokens of their own.
function withToken(options) {
  const token = process.env.HEADWATER_TOKEN
  if (!token) return options
  const headers = new Headers(options?.headers)
  if (!headers.has("authorization")) headers.set("authorization", `Bearer ${token}`)
  return { ...options, headers }
}

// Log each response to a file, which suite.rs checks against the OpenAPI document.
const sent = globalThis.fetch
globalThis.fetch = async (target, options) => {
  const response = await sent(target, withToken(options))
  const line = {
    method: (options?.method ?? "GET").toUpperCase(),
    path: new URL(response.url).pathname,
    status: response.status,
    headers: [...response.headers.keys()],
  }
  appendFileSync(process.env.HEADWATER_RESPONSES, JSON.stringify(line) + "\n")
  return response
}
