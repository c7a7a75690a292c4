// Follows a stream over server-sent events, across any number of connections.

import { createParser, type EventSourceMessage } from "eventsource-parser"
import { badResponse, hasCode, invalidArgument, parseJson } from "./errors.js"
import { Attempt, Http } from "./http.js"
import type { Reason } from "./protocol.js"
import type { RequestOptions } from "./retry.js"
import { SignedUrl, type Credential } from "./routes.js"
import { throwIfAborted } from "./signals.js"
import { checkDuration, now, sleep } from "./time.js"

export interface ReadOptions {
  /** Where to start: a saved offset, or "now". Default: the beginning. */
  offset?: string
  /** Cancels the read, which then throws the signal's reason. */
  signal?: AbortSignal
  /** Seconds to wait for a stream that does not exist yet. Default: 5. */
  waitFor?: number
}

/** Yields each message once and in order, until the stream is closed. A second loop continues after the first. */
export interface Reader<T = unknown> extends AsyncIterable<T> {
  /** The position after the last message that was yielded. Only the `offset` option of a read understands it. */
  readonly offset: string
  /** Why the stream was closed. Undefined until the loop has reached the end. */
  readonly reason: Reason | undefined
}

interface Control {
  streamNextOffset: string
  streamCursor?: string
  streamClosed?: boolean
  closeReason?: Reason
}

interface Batch {
  messages: unknown[]
  control: Control
}

const WAIT_FOR = 5
/** The server sends a comment this often. */
const KEEP_ALIVE = 15
/** The shortest time between two connections. */
const RECONNECT_INTERVAL = 0.25

/**
 * Reads the stream at a URL, usually a signed one. A function is called for the first URL, and again when that has
 * expired or its server has failed.
 */
export function readUrl<T = unknown>(url: Credential, options: ReadOptions & RequestOptions = {}): Reader<T> {
  return new StreamReader(new Http(new SignedUrl(url), options), "", options)
}

export class StreamReader<T> implements Reader<T> {
  reason: Reason | undefined
  readonly #http: Http
  readonly #path: string
  readonly #action: string
  readonly #options: ReadOptions
  /** The server has offsets only between batches, so a position is an offset and a number of messages after it. */
  #start: string
  #skip: number
  #cursor: string | undefined

  constructor(http: Http, path: string, options: ReadOptions) {
    const [, start, skip = "0"] = /^([^,]+)(?:,(\d+))?$/.exec(options.offset ?? "-1") ?? []
    if (start === undefined) throw invalidArgument("offset must be one that a read has returned")
    checkDuration("waitFor", options.waitFor)
    this.#http = http
    this.#path = path
    this.#action = `read ${path || "the stream"}`
    this.#options = options
    this.#start = start
    this.#skip = Number(skip)
  }

  get offset(): string {
    return this.#skip === 0 ? this.#start : `${this.#start},${String(this.#skip)}`
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<T, void> {
    const { signal, waitFor = WAIT_FOR } = this.#options
    const waitUntil = now() + waitFor
    let retries = this.#http.retries()
    let mayBypassFetch = true
    for (;;) {
      const started = now()
      const query = { offset: this.#start, live: "sse", cursor: this.#cursor }
      const call = { action: this.#action, method: "GET", path: this.#path, query, signal, mayBypassFetch }
      const attempt = new Attempt(this.#http, call)
      let hasProgressed = false
      mayBypassFetch = true
      try {
        const { headers } = await attempt.start()
        if (!headers.get("content-type")?.startsWith("text/event-stream")) throw badResponse(this.#action)
        const parse = batchParser(this.#action)
        // A message passes no other generator, to save CPU time.
        for (let text = await attempt.read(KEEP_ALIVE); text !== undefined; text = await attempt.read(KEEP_ALIVE)) {
          for (const batch of parse(text)) {
            if (!hasProgressed) retries = this.#http.retries("underWay")
            hasProgressed = true
            for (const message of this.#fresh(batch)) {
              throwIfAborted(signal)
              this.#advance(batch)
              yield message as T
            }
            if (batch.control.streamClosed) {
              this.reason = batch.control.closeReason ?? "completed"
              return
            }
          }
        }
        if (!hasProgressed) throw attempt.unreachable("the response ended early")
      } catch (error) {
        if (!hasProgressed && hasCode(error, "unreachable")) mayBypassFetch = false
        // Any other offset was issued by the stream, which must have been deleted since.
        const mayAppear = ["-1", "now"].includes(this.offset) && now() < waitUntil
        if (!(mayAppear && hasCode(error, "not-found"))) await retries.wait(error, attempt.target, call)
      } finally {
        attempt.close()
      }
      await sleep(Math.max(0, started + RECONNECT_INTERVAL - now()), signal)
    }
  }

  /** Moves the position past a batch's messages that were yielded before, and returns the others. */
  #fresh({ messages, control }: Batch): unknown[] {
    this.#cursor = control.streamCursor
    const fresh = this.#skip === 0 ? messages : messages.slice(this.#skip)
    if (fresh.length === 0) {
      this.#start = control.streamNextOffset
      this.#skip -= messages.length
    }
    return fresh
  }

  /** Moves the position past one of the batch's messages. */
  #advance({ messages, control }: Batch): void {
    this.#skip += 1
    if (this.#skip < messages.length) return
    this.#start = control.streamNextOffset
    this.#skip = 0
  }
}

/**
 * Returns a function from the next part of a response to the batches that it completes. Data counts only with its
 * control event. Without that offset, the next connection would repeat the data.
 */
function batchParser(action: string): (text: string) => Batch[] {
  let batches: Batch[] = []
  let messages: unknown[] = []

  function onEvent({ event, data }: EventSourceMessage) {
    const value = parseJson(data)
    if (event === "data") {
      if (!Array.isArray(value)) throw badResponse(action)
      messages = messages.length === 0 ? value : messages.concat(value)
    } else if (event === "control") {
      const control = Object(value) as Control
      if (typeof control.streamNextOffset !== "string") throw badResponse(action)
      batches.push({ messages, control })
      messages = []
    }
  }

  const parser = createParser({ onEvent })
  return (text) => {
    batches = []
    parser.feed(text)
    return batches
  }
}
