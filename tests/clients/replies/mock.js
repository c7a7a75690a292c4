// A `fetch` that stands for a server with batches, and records what it gets.
import assert from "node:assert/strict"
import { Headwater } from "./common.js"

const ROUTE = "__ds/appends"
const RENEW = "/__ds/renew"

export class Mock {
  /** Each POST: its `url`, its `entries`, and whether it `isBatch`. */
  requests = []
  /** The errors that `onRetry` got. */
  retries = []
  /** May return a result in place of the entry's own, or delay it. */
  onEntry = () => undefined
  /** May return a response in place of the batch's own, which `respond` makes. */
  onBatch = (respond) => respond()
  #messages = new Map()
  #bodies = new Map()

  get batches() {
    return this.requests.filter(({ isBatch }) => isBatch)
  }

  /** The streams of the single requests. */
  get singles() {
    return this.requests.filter(({ isBatch }) => !isBatch).map(({ entries }) => entries[0].path)
  }

  messages(path) {
    return this.#messages.get(path) ?? []
  }

  client(options) {
    const onRetry = (error) => this.retries.push(error)
    return new Headwater({ url: ["http://one.test", "http://two.test"], fetch: this.fetch, onRetry, ...options })
  }

  fetch = async (url, { method, headers, body }) => {
    const { pathname } = new URL(url)
    if (method === "PUT") return new Response(null, { status: 201, headers: { "stream-next-offset": "0" } })
    const isBatch = pathname.endsWith(ROUTE)
    const request = { url, isBatch, authorization: headers.authorization, bytes: Buffer.byteLength(body ?? "") }
    this.requests.push(request)
    if (isBatch) {
      const lines = body.trimEnd().split("\n").map(JSON.parse)
      request.entries = lines.map((line) => ({ ...line, path: pathname.replace(ROUTE, line.stream) }))
      return this.onBatch(() => this.#respond(request))
    }
    const json = body && JSON.parse(body)
    request.entries = [{ path: pathname.replace(RENEW, ""), renew: pathname.endsWith(RENEW), headers, json }]
    const result = await this.#apply(request.entries[0], request)
    return new Response(JSON.stringify(result.problem), result)
  }

  #respond(request) {
    const start = async (controller) => {
      const results = request.entries.map(async (entry, index) => {
        const line = Buffer.from(`${JSON.stringify({ index, ...(await this.#apply(entry, request)) })}\n`)
        controller.enqueue(line.subarray(0, 5))
        controller.enqueue(line.subarray(5))
      })
      await Promise.all(results)
      controller.close()
    }
    return new Response(new ReadableStream({ start }), { headers: { "content-type": "application/x-ndjson" } })
  }

  async #apply(entry, request) {
    const result = await this.onEntry(entry, request)
    if (result) return result
    const { path, renew, headers, json = [] } = entry
    if (renew) return { status: 204 }
    const key = [path, headers["producer-id"], headers["producer-epoch"], headers["producer-seq"]].join()
    if (this.#bodies.has(key)) assert.deepEqual(json, this.#bodies.get(key), "a retry has other messages")
    else this.#messages.set(path, [...this.messages(path), ...json])
    this.#bodies.set(key, json)
    // An acknowledgement repeats the headers of the producer and of the close.
    return { status: 204, headers }
  }
}
