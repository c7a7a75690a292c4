import { Appends } from "./appends.js"
import { badResponse, hasCode, HeadwaterError, invalidArgument, NotRouted, parseJson } from "./errors.js"
import { Http, type Sender } from "./http.js"
import { baseUrl, escapePath, streamPath } from "./names.js"
import { closeReason, create, encode, JSON_TYPE, remove, stop } from "./protocol.js"
import type { Ending, Reason, StreamOptions } from "./protocol.js"
import { StreamReader, type Reader, type ReadOptions } from "./reader.js"
import type { RequestOptions } from "./retry.js"
import { Nodes, type Credential } from "./routes.js"
import { createSender } from "./sender.js"
import { write, type Source, type Writing } from "./writer.js"

export interface HeadwaterOptions extends RequestOptions {
  /** A node or a load balancer, or several nodes to fail over between. */
  url: string | readonly string[]
  /** A function is called before the first request, and again after a 401. */
  token?: Credential
  /** The address at which browsers reach Headwater, for `signUrl`. Default: the node that signs. */
  publicUrl?: string
  /** Seconds for which concurrent writes gather, to share one request. Default: 0.02. Null sends each alone. */
  batchDelay?: number | null
}

export interface HistoryOptions {
  /** Returns only this many messages, from the end. */
  tail?: number
  /** With `tail`, returns the messages before this offset, such as the `start` of a later page. */
  before?: string
}

export interface History<T = unknown> {
  messages: T[]
  /** With `tail`, the offset before the first message. */
  start: string | undefined
  /** The offset after the last message, from which `read` continues. */
  offset: string
  /** Why the stream was closed, if the messages reach its end. */
  reason: Reason | undefined
}

export interface ListedStream {
  name: string
  contentType: string
  createdAt: Date
  /** Why the stream was closed. Undefined while it is open, and for some seconds after that. */
  reason: Reason | undefined
}

interface Listing {
  streams?: { name: string; content_type: string; created_at: string; closed?: boolean; close_reason?: Reason | null }[]
  next: string | null
}

/**
 * A client for streams of JSON messages. A stream's name is a path, such as `/replies/17`. Pass text from users through
 * `encodeURIComponent`, so that it stays one segment. Durations are in seconds.
 */
export class Headwater {
  readonly #http: Http
  readonly #sender: Sender
  readonly #publicUrl: string | undefined
  readonly #hasToken: boolean
  readonly #appends: Appends

  constructor(options: HeadwaterOptions) {
    this.#http = new Http(new Nodes(options.url, options.token ?? ""), options)
    this.#sender = createSender(this.#http, options.batchDelay)
    this.#appends = new Appends(this.#sender, options.batchDelay !== null, this.#http.longestRequest)
    this.#publicUrl = options.publicUrl === undefined ? undefined : baseUrl(options.publicUrl)
    this.#hasToken = Boolean(options.token)
  }

  /** @internal For the requests of the AI SDK adapter that have no public method. */
  get http(): Http {
    return this.#http
  }

  /**
   * Creates the stream, stores each message of the source exactly once, and closes the stream. `closeAfter` defaults to
   * 30 seconds, and null leaves it to the server. A stream takes only one write.
   */
  write(name: string, source: Source, options: StreamOptions = {}): Writing {
    return write(this.#http, this.#sender, this.#appends, name, source, options)
  }

  /** Follows the stream until it is closed, and resumes after any interruption. */
  read<T = unknown>(name: string, options: ReadOptions = {}): Reader<T> {
    return new StreamReader(this.#http, streamPath(name), options)
  }

  /** Closes the stream as `stopped`, which aborts its writer's source. If it has ended already, returns how. */
  async stop(name: string): Promise<Ending> {
    const path = streamPath(name)
    return { reason: await this.#appends.between(path, () => stop(this.#http, path)) }
  }

  /** Succeeds also if the stream exists, is open and has these settings. */
  async create(name: string, options: StreamOptions = {}): Promise<void> {
    await create(this.#http, streamPath(name), options)
  }

  /**
   * Stores one message exactly once in an existing stream. Messages are stored in the order of the calls, also if those
   * are not awaited, and before a later `stop`, `delete` or `write` of this client.
   */
  async append(name: string, message: unknown): Promise<void> {
    const path = streamPath(name)
    await this.#appends.add(path, encode(path, message))
  }

  /** Succeeds also if the stream does not exist. A retry never deletes a later stream of the same name. */
  async delete(name: string): Promise<void> {
    const path = streamPath(name)
    await this.#appends.between(path, () => remove(this.#http, path))
  }

  /** Yields the streams whose names start with the prefix, in the order of their names. */
  list(prefix: string, { order }: { order?: "asc" | "desc" } = {}): AsyncIterable<ListedStream> {
    return this.listing(prefix, order, false)
  }

  /** @internal With `mayLackRoute`, a proxy's 404 is not retried. */
  async *listing(prefix: string, order: string | undefined, mayLackRoute: boolean): AsyncIterable<ListedStream> {
    const escaped = escapePath(prefix)
    const action = `list ${escaped}`
    let after: string | undefined
    do {
      const query = { prefix: escaped, order: order === "asc" ? undefined : order, after, limit: "1000" }
      const { body } = await this.#http.send({ action, method: "GET", path: "/__ds/streams", query, mayLackRoute })
      const page = parseJson(body) as Listing | undefined
      if (!page?.streams) throw badResponse(action)
      for (const row of page.streams) {
        const reason = row.closed ? (row.close_reason ?? "completed") : undefined
        yield { name: row.name, contentType: row.content_type, createdAt: new Date(row.created_at), reason }
      }
      after = page.next ?? undefined
    } while (after !== undefined)
  }

  /** Returns the messages that the stream has now, without waiting for more. */
  async history<T = unknown>(name: string, { tail, before }: HistoryOptions = {}): Promise<History<T>> {
    const path = streamPath(name)
    if (before !== undefined && tail === undefined) throw invalidArgument("before needs tail")
    let page = await this.#readPage(path, { offset: "-1", tail: tail?.toString(), before })
    const { start } = page
    if (tail !== undefined && start === undefined) {
      throw new HeadwaterError("unsupported", `cannot read ${path}: the server ignores tail. Read without it`)
    }
    const pages = [page.messages]
    while (before === undefined && !page.upToDate && page.messages.length > 0) {
      page = await this.#readPage(path, { offset: page.offset })
      pages.push(page.messages)
    }
    return { messages: pages.flat() as T[], start, offset: page.offset, reason: page.reason }
  }

  async #readPage(path: string, query: Record<string, string | undefined>) {
    const action = `read ${path}`
    const { headers, body } = await this.#http.send({ action, method: "GET", path, query })
    const messages = parseJson(body)
    const offset = headers.get("stream-next-offset")
    if (!Array.isArray(messages) || offset === null) throw badResponse(action)
    const start = headers.get("stream-offset") ?? undefined
    const upToDate = headers.has("stream-up-to-date")
    return { messages: messages as unknown[], start, offset, reason: closeReason(headers), upToDate }
  }

  /**
   * Returns a URL that can only read this stream, for `expiresIn` seconds (default: 300, at most 3,600). If the server
   * requires no tokens, returns the stream's plain URL.
   */
  async signUrl(name: string, { expiresIn }: { expiresIn?: number } = {}): Promise<string> {
    const path = streamPath(name)
    const action = `sign a URL for ${path}`
    const body = JSON.stringify({ stream: path, expires_in: expiresIn })
    try {
      const call = { action, method: "POST", path: "/__ds/signed-urls", headers: JSON_TYPE, body }
      // A proxy in front of an open server may pass on only the paths of streams.
      const response = await this.#http.send({ ...call, mayLackRoute: !this.#hasToken })
      const { url } = Object(parseJson(response.body)) as { url?: unknown }
      if (typeof url !== "string") throw badResponse(action)
      // The server does not know the scheme or the path prefix of a proxy.
      return (this.#publicUrl ?? response.base) + path + url.slice(url.indexOf("?"))
    } catch (error) {
      const lacksRoute = hasCode(error, "not-found") || error instanceof NotRouted
      const isOpen = hasCode(error, "auth-disabled") || (!this.#hasToken && lacksRoute)
      if (!isOpen) throw error
      return (this.#publicUrl ?? (await this.#http.route.target()).base) + path
    }
  }
}
