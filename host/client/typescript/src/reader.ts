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

interface Batch {
  messages: unknown[]
  streamNextOffset: string
  streamCursor?: string
  streamClosed?: boolean
  closeReason?: Reason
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
    let retries = this.#http.retries("first")
    for (;;) {
      const started = now()
      const query = { offset: this.#start, live: "sse", cursor: this.#cursor }
      const attempt = new Attempt(this.#http, { action: this.#action, method: "GET", path: this.#path, query, signal })
      try {
        for await (const batch of this.#receive(attempt)) {
          retries = this.#http.retries("underWay")
          yield* this.#deliver(batch)
          if (batch.streamClosed) {
            this.reason = batch.closeReason ?? "completed"
            return
          }
        }
      } catch (error) {
        // Any other offset was issued by the stream, which must have been deleted since.
        const mayAppear = ["-1", "now"].includes(this.offset) && now() < waitUntil
        if (!(mayAppear && hasCode(error, "not-found"))) await retries.wait(error, attempt.target, signal)
      } finally {
        attempt.close()
      }
      await sleep(Math.max(0, started + RECONNECT_INTERVAL - now()), signal)
    }
  }

  /** Yields data only with its control event. Without that offset, the next connection would repeat the data. */
  async *#receive(attempt: Attempt): AsyncGenerator<Batch, void> {
    const response = await attempt.start()
    if (!response.headers.get("content-type")?.startsWith("text/event-stream")) throw badResponse(this.#action)
    const events: EventSourceMessage[] = []
    const parser = createParser({ onEvent: (event) => events.push(event) })
    let arrays: unknown[][] = []
    let progressed = false
    for (let text = await attempt.read(KEEP_ALIVE); text !== undefined; text = await attempt.read(KEEP_ALIVE)) {
      parser.feed(text)
      for (const { event, data } of events.splice(0)) {
        const value = parseJson(data)
        if (event === "data") {
          if (!Array.isArray(value)) throw badResponse(this.#action)
          arrays.push(value)
        } else if (event === "control") {
          const batch = { ...(value as Batch), messages: arrays.flat() }
          if (typeof batch.streamNextOffset !== "string") throw badResponse(this.#action)
          arrays = []
          progressed = true
          yield batch
        }
      }
    }
    if (!progressed) throw attempt.unreachable("the response ended early")
  }

  *#deliver({ messages, streamNextOffset, streamCursor }: Batch): Generator<T, void> {
    this.#cursor = streamCursor
    const fresh = messages.slice(this.#skip)
    if (fresh.length === 0) {
      this.#start = streamNextOffset
      this.#skip -= messages.length
    }
    for (const message of fresh) {
      throwIfAborted(this.#options.signal)
      this.#skip += 1
      if (this.#skip === messages.length) {
        this.#start = streamNextOffset
        this.#skip = 0
      }
      yield message as T
    }
  }
}
