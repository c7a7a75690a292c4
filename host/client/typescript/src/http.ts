// Sends requests. No wait for the network is unbounded, because a host that loses power closes no connection.

import { fetchOverHttp1, nodeTransport } from "./dispatch.js"
import { HeadwaterError, NotRouted, type ResponseHead, type ResponseHeaders } from "./errors.js"
import { Identities } from "./identity.js"
import { Retries, RETRY_FOR, type Patience, type RequestOptions } from "./retry.js"
import type { Route, Target } from "./routes.js"
import { throwIfAborted } from "./signals.js"
import { checkDuration, Silence } from "./time.js"

/** Longer than the server's own deadline for a request, which is 10 s. */
const TIMEOUT = 15

export interface Call {
  /** For errors, such as "append to /a". */
  action: string
  method: string
  path: string
  query?: Record<string, string | undefined>
  headers?: Record<string, string>
  body?: string
  signal?: AbortSignal
  patience?: Patience
  /** The application may wait for this call before it makes the next, so the sender decides whether to gather. */
  isAwaited?: boolean
  /** The caller can do without this route, so a proxy's 404 is not retried. */
  mayLackRoute?: boolean
  /** Saves CPU time in Node. If that fails, the caller must try again without it. */
  mayBypassFetch?: boolean
  /** Called after each failed attempt that may have had its effect. If it throws, there is no further attempt. */
  onUnknownOutcome?: (error: HeadwaterError) => void
  /** Further options of `fetch`. */
  init?: RequestInit
}

/** A result for one caller. It need not be a promise, because each costs a reader CPU time for every message. */
export interface Pending<T> {
  then: (succeed: (value: T) => void, fail: (error: unknown) => void) => unknown
}

/** A response whose body has not been read. */
export interface Received extends ResponseHead {
  /** Returns the next part of the body, or undefined at its end. */
  read: () => Pending<string | undefined>
}

export type Transport = (
  url: string,
  init: { method: string; headers: Record<string, string>; body: string | undefined; signal: AbortSignal },
) => Promise<Received>

export interface Success {
  status: number
  headers: ResponseHeaders
  body: string
  /** The server that was asked. */
  base: string
}

/** Sends appends, closes and renewals. `Http` itself sends each alone. */
export interface Sender {
  send(call: Call): Promise<Success>
  /** Waits, for at most `limit` seconds, until other streams send too. */
  gather?: (path: string, limit?: number) => Promise<void> | undefined
  /** Ends all such waits. */
  stopGathering?: () => void
}

export class Http {
  readonly route: Route
  readonly options: RequestOptions
  readonly identities = new Identities()

  constructor(route: Route, options: RequestOptions) {
    checkDuration("timeout", options.timeout)
    checkDuration("retryFor", options.retryFor)
    this.route = route
    this.options = options
  }

  /** The seconds for a first attempt, its retries and a last attempt. */
  get longestRequest(): number {
    const { timeout = TIMEOUT, retryFor = RETRY_FOR.first } = this.options
    return timeout + retryFor + timeout
  }

  retries(patience: Patience = "first"): Retries {
    return new Retries(this.route, this.options, patience)
  }

  /** Repeats a request until it succeeds, is refused for good, or the time is up. */
  async send(call: Call, retries = this.retries(call.patience)): Promise<Success> {
    for (;;) {
      const attempt = new Attempt(this, call)
      try {
        const { status, headers } = await attempt.start()
        return { status, headers, body: await attempt.readAll(), base: (attempt.target as Target).base }
      } catch (error) {
        if (call.mayLackRoute && error instanceof NotRouted) throw error
        await retries.wait(error, attempt.target, call)
      } finally {
        attempt.close()
      }
    }
  }
}

function withFetch(send: NonNullable<RequestOptions["fetch"]>, more: RequestInit | undefined): Transport {
  return (url, init) => {
    // Without `no-store`, Chromium makes a second reader of the same URL wait for the first.
    const sent = send(url, { ...init, cache: "no-store", ...more })
    return sent.then((response) => ({ status: response.status, headers: response.headers, read: readerOf(response) }))
  }
}

function readerOf(response: Response): Received["read"] {
  // React Native's own `fetch` has no streams, and so never a `body`.
  if (!response.body) {
    const unread = [response]
    return async () => unread.pop()?.text()
  }
  const reader = response.body.getReader()
  const decoder = new TextDecoder()
  return () => reader.read().then(({ done, value }) => (done ? undefined : decoder.decode(value, { stream: true })))
}

/** One request and its response. */
export class Attempt {
  target: Target | undefined
  readonly #http: Http
  readonly #call: Call
  readonly #timeout: number
  readonly #controller = new AbortController()
  #response: Received | undefined
  #isComplete = false
  readonly #silence = new Silence(() => this.#fail(this.unreachable(`no response within ${this.#limit} s`)))
  /** The seconds that the current wait may take, and how to end it. */
  #limit = 0
  #reject: ((failure: Error) => void) | undefined
  #failure: Error | undefined

  constructor(http: Http, call: Call) {
    this.#http = http
    this.#call = call
    this.#timeout = http.options.timeout ?? TIMEOUT
    call.signal?.addEventListener("abort", this.close)
  }

  /** Returns a successful response, whose body has not been read. */
  async start(): Promise<ResponseHead> {
    const { action, method, path, query = {}, body, signal, init, mayBypassFetch } = this.#call
    throwIfAborted(signal)
    this.target = await this.#within(this.#timeout, this.#http.route.target(), (error) => error as Error)

    const url = new URL(this.target.base + path)
    for (const [key, value] of Object.entries(query)) {
      if (value !== undefined) url.searchParams.set(key, value)
    }
    const headers = { ...this.#call.headers }
    if (this.target.token) headers.authorization = `Bearer ${this.target.token}`
    const custom = this.#http.options.fetch
    const send = (mayBypassFetch && !custom && nodeTransport()) || withFetch(custom ?? fetchOverHttp1, init)
    const sent = send(url.href, { method, headers, body, signal: this.#controller.signal })
    const response = await this.#within(this.#timeout, sent)
    this.#response = response

    const { identities } = this.#http
    identities.observe(this.target, response.headers)
    if (response.status >= 200 && response.status < 300) return response
    throw identities.errorOf(action, this.target, response, await this.readAll())
  }

  /** Returns the next part of the body, or undefined at its end. The server may be silent for `grace` seconds more. */
  read(grace = 0): Promise<string | undefined> {
    return this.#within(this.#timeout + grace, (this.#response as Received).read())
  }

  async readAll(): Promise<string> {
    let text = ""
    for (let part = await this.read(); part !== undefined; part = await this.read()) text += part
    return text
  }

  /** Drops the connection, unless the response is complete. */
  readonly close = (): void => {
    this.#call.signal?.removeEventListener("abort", this.close)
    this.#silence.close()
    if (!this.#isComplete) this.#fail(this.unreachable("the request was dropped"))
  }

  unreachable(problem: string, cause?: unknown): HeadwaterError {
    const server = this.target ? new URL(this.target.base).origin : "the function that returns the credential"
    return new HeadwaterError("unreachable", `cannot ${this.#call.action}: ${server}: ${problem}`, { cause })
  }

  readonly #describe = (error: unknown): HeadwaterError => {
    // Node says only "fetch failed", and has the reason in `cause`.
    const { message, cause } = Object(error) as { message?: string; cause?: { message?: string; code?: string } }
    return this.unreachable(cause?.message || cause?.code || message || "the request failed", error)
  }

  #fail(failure: Error): void {
    this.#failure ??= failure
    this.#reject?.(this.#failure)
    this.#controller.abort()
  }

  /** Throws after the time or a close, even if the result never comes. */
  #within<T>(seconds: number, pending: Pending<T>, describe: (error: unknown) => Error = this.#describe): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#limit = seconds
      this.#reject = reject
      if (this.#failure) reject(this.#failure)
      else this.#silence.begin(seconds)
      const succeed = (value: T) => {
        this.#silence.end()
        // Only the end of the body has no value.
        this.#isComplete = value === undefined
        resolve(value)
      }
      pending.then(succeed, (error) => reject(describe(error)))
    })
  }
}
