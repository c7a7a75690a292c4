// Writes one reply. Three tasks run side by side: `pull` reads the source, `send` appends, and `watch` renews.

import type { Appends } from "./appends.js"
import { Backlog } from "./backlog.js"
import { alreadyWritten, hasCode, HeadwaterError, invalidArgument, NotRouted, Refusal } from "./errors.js"
import type { Http, Sender } from "./http.js"
import { streamPath } from "./names.js"
import {
  append,
  close,
  closeReason,
  create,
  encode,
  head,
  newProducerId,
  producerHeaders,
  RENEW,
  streamTag,
  tagCondition,
} from "./protocol.js"
import type { Encoded, Ending, Reason, StreamOptions } from "./protocol.js"
import type { Patience } from "./retry.js"
import { abortError } from "./signals.js"
import { now, sleep } from "./time.js"

/** Returns the messages of a reply, which are JSON values. The signal is aborted if the reply ends before they do. */
export type Source = (signal: AbortSignal) => Messages | PromiseLike<Messages>
type Messages = AsyncIterable<unknown> | Iterable<unknown>

/** Resolves when the reply has ended. Rejects if the source throws, or if the reply cannot be stored. */
export interface Writing extends Promise<Ending> {
  /** Resolves once the stream exists. If it rejects, the write has failed with the same error. */
  readonly created: Promise<void>
}

export const CLOSE_AFTER = 30
const RENEW_INTERVAL = 1
/** After these errors, the name may belong to another reply. */
const STREAM_IS_LOST = ["already-written", "deleted", "not-found", "producer-gap"]

export function write(
  http: Http,
  sender: Sender,
  appends: Appends,
  name: string,
  source: Source,
  options: StreamOptions,
): Writing {
  const opened = open(http, sender, appends, name, source, options)
  const ended = opened.then(async (writer) => ({ reason: writer ? await writer.run(source) : "stopped" }))
  return Object.defineProperty(ended, "created", {
    async get() {
      try {
        await opened
      } catch (error) {
        // The caller gets the error here, so it must not also be an unhandled rejection.
        ended.catch(() => undefined)
        throw error
      }
    },
  }) as Writing
}

/** Returns undefined if the reply was stopped before it began. */
async function open(
  http: Http,
  sender: Sender,
  appends: Appends,
  name: string,
  source: Source,
  options: StreamOptions,
): Promise<Writer | undefined> {
  const path = streamPath(name)
  if (typeof source !== "function") throw invalidArgument("the source must be a function, such as (signal) => tokens")
  const { closeAfter = CLOSE_AFTER } = options
  const earlier = appends.earlier(path)
  if (earlier) await earlier
  try {
    const tag = await create(http, path, { ...options, closeAfter })
    return new Writer(http, sender, path, tag, Math.min(RENEW_INTERVAL, (closeAfter ?? Infinity) / 3))
  } catch (error) {
    if (!hasCode(error, "config-mismatch", "closed", "http-409")) throw error
    const reason = closeReason(await head(http, path))
    if (reason === "stopped") return undefined
    throw reason ? alreadyWritten(path) : error
  }
}

/** Returns the reason if the request was refused because the stream is closed, and otherwise throws the error. */
function reasonOfRefusal(error: unknown, otherwise: Reason): Reason {
  const reason = error instanceof Refusal && error.status === 409 && closeReason(error.headers, otherwise)
  if (!reason) throw error
  return reason
}

/** A server without the route takes the path for that of another stream, and a proxy may refuse it in any way. */
function mayLackRenew(error: unknown): boolean {
  if (!(error instanceof Refusal) || error.headers.has("stream-closed") || error.code === "deleted") return false
  const { code, status } = error
  return (
    code === "not-finalized" || status === 501 || (status >= 400 && status < 500 && ![401, 408, 429].includes(status))
  )
}

class Writer {
  readonly #http: Http
  readonly #sender: Sender
  readonly #path: string
  /** The condition of every request, so that none reaches a later stream of the same name. */
  readonly #tag: string | undefined
  readonly #renewInterval: number
  readonly #backlog = new Backlog()
  readonly #source = new AbortController()
  /** Ends `send` and `watch`. */
  readonly #requests = new AbortController()
  /** Drawn for the first request, so that earlier copies of the process are different writers. */
  #producerId: string | undefined
  #sequence = 0
  /** When the last response arrived. Undefined while an append is in flight. */
  #idleSince: number | undefined = now()
  #canRenew = true
  #sourceFailure: { error: unknown } | undefined

  constructor(http: Http, sender: Sender, path: string, tag: string | undefined, renewInterval: number) {
    this.#http = http
    this.#sender = sender
    this.#path = path
    this.#tag = tag
    this.#renewInterval = renewInterval
  }

  async run(source: Source): Promise<Reason> {
    // Never awaited, because a source may ignore the abort.
    void this.#pull(source)
    try {
      const reason = await this.#store()
      if (!this.#sourceFailure) return reason
    } catch (error) {
      if (!this.#sourceFailure) throw error
    }
    throw this.#sourceFailure.error
  }

  async #store(): Promise<Reason> {
    try {
      const end = await Promise.race([this.#send(), this.#watch()])
      if (typeof end === "string") {
        this.#abort(abortError(`the reply has ended as ${end}`))
        return end
      }
      // A renewal must not mistake this close for another's.
      this.#requests.abort()
      return await this.#close(this.#sourceFailure ? "failed" : "completed", "underWay", end)
    } catch (error) {
      this.#abort(error)
      // If this fails too, the server's timer closes the stream.
      if (!hasCode(error, ...STREAM_IS_LOST)) await this.#close("failed", "none").catch(() => undefined)
      throw error
    }
  }

  #abort(cause: unknown): void {
    this.#requests.abort()
    this.#source.abort(cause)
    this.#backlog.end()
  }

  async #pull(source: Source): Promise<void> {
    const { signal } = this.#source
    try {
      for await (const message of await source(signal)) {
        // Leaving the loop waits for the source's cleanup, so a failure is recorded first.
        try {
          if (!signal.aborted) await this.#backlog.add(encode(this.#path, message))
        } catch (error) {
          this.#failSource(error)
        }
        if (signal.aborted) break
      }
    } catch (error) {
      this.#failSource(error)
    }
    this.#backlog.end()
  }

  #failSource(error: unknown): void {
    // A source usually throws in response to the abort.
    if (this.#source.signal.aborted) return
    this.#sourceFailure = { error }
    this.#source.abort(error)
    this.#backlog.end()
  }

  /** Returns the last messages, which go with the close, or the reason if somebody else has closed the stream. */
  async #send(): Promise<Encoded[] | Reason> {
    const { signal } = this.#requests
    for (;;) {
      await this.#backlog.ready()
      if (this.#sequence > 0 && !this.#backlog.isUrgent) {
        this.#backlog.onUrgent = this.#sender.stopGathering
        await this.#sender.gather?.(this.#path)
        this.#backlog.onUrgent = undefined
      }
      const messages = this.#backlog.take()
      if (this.#backlog.isDrained) return messages
      this.#idleSince = undefined
      try {
        const extras = { headers: this.#headers(), signal, patience: "underWay" } as const
        const reason = closeReason(await append(this.#sender, this.#path, messages, extras), "stopped")
        if (reason) return reason
      } catch (error) {
        return this.#reasonOfConflict(error, "stopped")
      }
      this.#sequence += 1
      this.#idleSince = now()
    }
  }

  /** Keeps a silent reply open, and returns the reason once somebody else has closed it. */
  async #watch(): Promise<Reason> {
    for (;;) {
      const idle = now() - (this.#idleSince ?? now())
      if (idle < this.#renewInterval) {
        await sleep(this.#renewInterval - idle, this.#requests.signal)
        continue
      }
      const reason = await this.#renew()
      if (reason) return reason
      if (this.#idleSince !== undefined) this.#idleSince = now()
    }
  }

  async #renew(): Promise<Reason | undefined> {
    const extras = { signal: this.#requests.signal, patience: "underWay" } as const
    if (this.#canRenew) {
      const path = this.#path + RENEW
      const headers = tagCondition(this.#tag)
      const call = { ...extras, action: `renew ${this.#path}`, method: "POST", path, headers, mayLackRoute: true }
      await this.#sender.gather?.(this.#path, this.#renewInterval)
      try {
        await this.#sender.send(call)
        return undefined
      } catch (error) {
        // After a proxy's 404, HEAD waits for the server if that is restarting, and renewals then go on.
        if (mayLackRenew(error)) this.#canRenew = false
        else if (!(error instanceof NotRouted)) return reasonOfRefusal(error, "stopped")
      }
    }
    const found = await head(this.#http, this.#path, extras)
    const tag = streamTag(found)
    if (tag && this.#tag && tag !== this.#tag) {
      throw new HeadwaterError(
        "deleted",
        `cannot write ${this.#path}: the stream was deleted, and another has its name`,
      )
    }
    return closeReason(found, "stopped")
  }

  async #close(reason: Reason, patience: Patience, last: Encoded[] = []): Promise<Reason> {
    try {
      return await close(this.#sender, this.#path, reason, { headers: this.#headers(), patience }, last)
    } catch (error) {
      // Without a recorded reason, a close by another is a stop only if it keeps messages out.
      return this.#reasonOfConflict(error, last.length > 0 ? "stopped" : "completed")
    }
  }

  /** The close has these too, so that it cannot end another writer's reply. */
  #headers(): Record<string, string> {
    this.#producerId ??= newProducerId()
    const headers = producerHeaders({ id: this.#producerId, epoch: 0 }, this.#sequence)
    // A stream accepts this value only once, so the messages of two writers never interleave.
    if (this.#sequence === 0) headers["stream-seq"] = "0"
    return Object.assign(headers, tagCondition(this.#tag))
  }

  #reasonOfConflict(error: unknown, otherwise: Reason): Reason {
    if (this.#sequence === 0 && hasCode(error, "seq-conflict", "http-409")) throw alreadyWritten(this.#path)
    return reasonOfRefusal(error, otherwise)
  }
}
