// Sends a batch through the connection pool behind Node's `fetch`, which halves a backend's CPU time. The application's
// settings of that pool, such as a proxy or a CA, still apply.

import { HeadwaterError } from "./errors.js"
import type { Call, Http } from "./http.js"
import type { Target } from "./routes.js"

/** undici shares its pool under this key. The number is the version of the interface below. */
const DISPATCHER = Symbol.for("undici.globalDispatcher.1")

interface Handler {
  onConnect(abort: () => void): void
  onHeaders(status: number, fields: unknown[]): boolean
  onData(chunk: Uint8Array): boolean
  onComplete(): void
  onError(error: unknown): void
}

interface Dispatcher {
  dispatch(request: Pick<Call, "method" | "path" | "headers" | "body"> & { origin: string }, handler: Handler): void
}

/** Returns undefined outside Node, and if `fetch` was replaced, because the replacement must see every request. */
export function nodeDispatcher(http: Http): Dispatcher | undefined {
  if (http.options.fetch || !/internal\/deps\/undici|lazyUndici/.test(String(fetch))) return undefined
  return (globalThis as { [DISPATCHER]?: Dispatcher })[DISPATCHER]
}

/** Returns the headers that tell a node from a proxy. The list has buffers, each name before its value. */
function toHeaders(fields: unknown[]): Headers {
  const headers = new Headers()
  for (let index = 0; index < fields.length; index += 2) {
    const name = String(fields[index])
    if (/^(content-type|access-control-expose-headers)$/i.test(name)) headers.append(name, String(fields[index + 1]))
  }
  return headers
}

/** Like an `Attempt`, but it follows no redirect, and its caller must bound the wait with `close`. */
export class Dispatch {
  target: Target | undefined
  readonly #dispatcher: Dispatcher
  readonly #http: Http
  readonly #call: Call
  #status = 0
  #fields: unknown[] = []
  #unread = ""
  #isComplete = false
  #failure: HeadwaterError | undefined
  #abort: (() => void) | undefined
  #wake: (() => void) | undefined

  constructor(dispatcher: Dispatcher, http: Http, call: Call) {
    this.#dispatcher = dispatcher
    this.#http = http
    this.#call = call
  }

  async start(): Promise<void> {
    const { action, method, path, body } = this.#call
    this.target = await this.#http.route.target()
    const { origin, pathname } = new URL(this.target.base + path)
    // Firewalls and policies see the same agent as with `fetch`.
    const headers: Record<string, string> = { "user-agent": "node", ...this.#call.headers }
    if (this.target.token) headers.authorization = `Bearer ${this.target.token}`
    this.#dispatcher.dispatch({ origin, path: pathname, method, headers, body }, this.#handler())

    while (this.#status < 200) await this.#changed()
    if (this.#status < 300) {
      // Building a `Headers` for each batch would be slow.
      if (!this.#http.identities.has(this.target)) this.#http.identities.observe(this.target, toHeaders(this.#fields))
      return
    }
    while (!this.#isComplete) await this.#changed()
    const response = { status: this.#status, headers: toHeaders(this.#fields) }
    throw this.#http.identities.errorOf(action, this.target, response, this.#unread)
  }

  /** Returns the next part of the body, or undefined at its end. */
  async read(): Promise<string | undefined> {
    while (this.#unread === "" && !this.#isComplete) await this.#changed()
    const part = this.#unread
    this.#unread = ""
    return part === "" ? undefined : part
  }

  /** Drops the connection, unless the response is complete. */
  close(): void {
    if (this.#isComplete || this.#failure) return
    this.#fail()
    this.#abort?.()
  }

  #handler(): Handler {
    const decoder = new TextDecoder()
    return {
      onConnect: (abort) => {
        this.#abort = abort
        if (this.#failure) abort()
      },
      onHeaders: (status, fields) => {
        this.#status = status
        this.#fields = fields
        this.#wake?.()
        return true
      },
      onData: (chunk) => {
        this.#unread += decoder.decode(chunk, { stream: true })
        this.#wake?.()
        return true
      },
      onComplete: () => {
        this.#isComplete = true
        this.#wake?.()
      },
      onError: (error) => {
        this.#fail(error)
      },
    }
  }

  #fail(cause?: unknown): void {
    const problem = cause instanceof Error ? cause.message : "no complete response"
    this.#failure ??= new HeadwaterError("unreachable", `cannot ${this.#call.action}: ${problem}`, { cause })
    this.#wake?.()
  }

  #changed(): Promise<void> {
    if (this.#failure) throw this.#failure
    return new Promise((resolve) => (this.#wake = resolve))
  }
}
