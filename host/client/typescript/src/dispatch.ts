// Sends a request through the connection pool behind Node's `fetch`, which halves a backend's CPU time. The
// application's settings of that pool, such as a proxy or a CA, still apply.

import type { ResponseHeaders } from "./errors.js"
import type { Pending, Received, Transport } from "./http.js"

/** undici shares its pool under this key. The number is the version of the interface below. */
const DISPATCHER = Symbol.for("undici.globalDispatcher.1")
/** Since undici 8, `fetch` uses this key, and the older one leads to the same pool with HTTP/1.1 only. */
const FETCH_DISPATCHER = Symbol.for("undici.globalDispatcher.2")
/** With this many unread characters, the socket pauses. */
const MOST_UNREAD = 64 * 1024
const MOST_REDIRECTS = 20
/** What `fetch` decodes. It ignores other encodings, such as `identity` and `none`. */
const COMPRESSION = /\b(gzip|deflate|br|zstd)\b/i

interface Handler {
  onConnect(abort: () => void): void
  onHeaders(status: number, fields: unknown[], resume: () => void): boolean
  /** Returns false to pause. */
  onData(chunk: Uint8Array): boolean
  onComplete(): void
  onError(error: unknown): void
}

interface Dispatcher<To> {
  dispatch(
    request: { origin: string; path: string; method: string; headers: unknown; body?: string; allowH2?: boolean },
    to: To,
  ): unknown
  isMockActive?: boolean
}

interface Pools {
  [DISPATCHER]?: Dispatcher<Handler>
  [FETCH_DISPATCHER]?: Dispatcher<object>
}

function loadPools(): Pools {
  // Node creates its pool at the first use of a name such as this.
  return typeof Response === "function" ? (globalThis as Pools) : {}
}

/** With HTTP/2, an abort keeps the connection, so the retries after a timeout would go to the same silent node. */
export function fetchOverHttp1(url: string, init: RequestInit): Promise<Response> {
  const dispatcher = http1Dispatcher()
  return fetch(url, dispatcher ? Object.assign({ dispatcher }, init) : init)
}

/** Returns undefined outside Node. */
function http1Dispatcher(): Dispatcher<object> | undefined {
  const pools = loadPools()
  const pool = pools[FETCH_DISPATCHER]
  if (!pool) return undefined

  return {
    dispatch(request, to) {
      // The application may have replaced `fetch` by that of an older undici.
      if (!("onRequestStart" in to)) return pools[DISPATCHER]?.dispatch(request, to as Handler)
      return pool.dispatch({ ...request, allowH2: false }, to)
    },
    isMockActive: pool.isMockActive,
  }
}

/** Returns undefined outside Node, and if `fetch` was replaced, because the replacement must see every request. */
export function nodeTransport(): Transport | undefined {
  if (!/internal\/deps\/undici|lazyUndici/.test(String(fetch))) return undefined
  // Loading would replace a pool that the application has set with an older undici.
  const dispatcher = (globalThis as Pools)[DISPATCHER] ?? loadPools()[DISPATCHER]
  if (!dispatcher) return undefined

  return async (href, { method, body, signal, ...init }) => {
    // Firewalls and policies see the same agent as with `fetch`.
    const headers: Record<string, string> = { "user-agent": "node", ...init.headers }
    let url = new URL(href)
    for (let redirects = 0; redirects <= MOST_REDIRECTS; redirects++) {
      const exchange = new Exchange(signal)
      dispatcher.dispatch({ origin: url.origin, path: url.pathname + url.search, method, headers, body }, exchange)
      const response = await exchange.response()
      const encoding = response.headers.get("content-encoding") ?? ""
      if (COMPRESSION.test(encoding)) throw new Error("the response is compressed without being asked")
      const isRedirect = method === "GET" && [301, 302, 303, 307, 308].includes(response.status)
      const location = isRedirect && response.headers.get("location")
      if (!location) return response

      while ((await response.read()) !== undefined);
      const next = new URL(location, url)
      // As in `fetch`.
      if (next.origin !== url.origin) delete headers.authorization
      url = next
    }
    throw new Error("too many redirects")
  }
}

/** The list has buffers, each name before its value. Building a `Headers` would be slow. */
function headersOf(fields: unknown[]): ResponseHeaders {
  function get(name: string): string | null {
    const values = []
    for (let index = 0; index < fields.length; index += 2) {
      if (String(fields[index]).toLowerCase() === name) values.push(String(fields[index + 1]))
    }
    return values.length > 0 ? values.join(", ") : null
  }
  return { get, has: (name) => get(name) !== null }
}

/** Receives one response. */
class Exchange implements Handler {
  readonly #signal: AbortSignal
  readonly #decoder = new TextDecoder()
  #status = 0
  #fields: unknown[] = []
  #unread = ""
  #isPaused = false
  #isComplete = false
  #failure: { error: unknown } | undefined
  #abort: (() => void) | undefined
  #resume: (() => void) | undefined
  #onChange: (() => void) | undefined

  constructor(signal: AbortSignal) {
    this.#signal = signal
    signal.addEventListener("abort", this.#onAbort)
  }

  async response(): Promise<Received> {
    while (this.#status < 200) {
      if (this.#failure) throw this.#failure.error
      await new Promise<void>((resolve) => (this.#onChange = resolve))
    }
    return { status: this.#status, headers: headersOf(this.#fields), read: () => ({ then: this.#read }) }
  }

  readonly #read: Pending<string | undefined>["then"] = (succeed, fail) => {
    const part = this.#unread
    this.#unread = ""
    if (part !== "") succeed(part)
    else if (this.#isComplete) succeed(undefined)
    else if (this.#failure) fail(this.#failure.error)
    else this.#onChange = () => this.#read(succeed, fail)

    if (this.#isPaused && !this.#isComplete && !this.#failure) {
      this.#isPaused = false
      this.#resume?.()
    }
  }

  onConnect(abort: () => void): void {
    this.#abort = abort
    if (this.#signal.aborted) abort()
  }

  onHeaders(status: number, fields: unknown[], resume: () => void): boolean {
    this.#status = status
    this.#fields = fields
    this.#resume = resume
    this.#wake()
    return true
  }

  onData(chunk: Uint8Array): boolean {
    this.#unread += this.#decoder.decode(chunk, { stream: true })
    this.#wake()
    this.#isPaused = this.#unread.length >= MOST_UNREAD
    return !this.#isPaused
  }

  onComplete(): void {
    this.#isComplete = true
    this.#end()
  }

  onError(error: unknown): void {
    this.#failure = { error }
    this.#end()
  }

  readonly #onAbort = (): void => {
    this.#abort?.()
  }

  #end(): void {
    this.#signal.removeEventListener("abort", this.#onAbort)
    this.#wake()
  }

  #wake(): void {
    const onChange = this.#onChange
    this.#onChange = undefined
    onChange?.()
  }
}
