// The record of a chat's turns: a stream whose conditional appends order the turns of all backends.
// A reply is created before its turn is appended, so a missing reply has expired. To save a write, the first
// turn is stored by the record's create, concurrently with its reply's. Until another entry follows, any reader of the
// record therefore creates that reply if it is missing.

import type { Headwater } from "../client.js"
import { badResponse, hasCode, NotRouted, Refusal } from "../errors.js"
import { streamPath } from "../names.js"
import { closeReason, create, head, JSON_TYPE, randomId, type Reason, type StreamOptions } from "../protocol.js"
import { CLOSE_AFTER } from "../writer.js"
import type { Chunk, Opening, Subject, Turn } from "./route.js"
import { findSame } from "./subject.js"

/** `encodeURIComponent` escapes the @, so no name that is made from a user's text can be the same. */
const NAME = "@headwater-turns"
/** The number of entries that a request reads. */
const RECENT = 100
/** Replaces a default of the prefix, which is meant for replies. */
const LONGEST_TIMER = 365 * 86400
/** After an error, the SDK sends only the chunks that finish the message. */
const FINAL_CHUNKS = 5
/** A token may lack the permission, a node may have listing turned off, and a proxy may hide the route. */
const NO_LISTING = [403, 404, 405, 501]

/** Release 0.1.4 finds the latest reply in a listing, so the time comes first. */
export const REPLY_ID = /^\d{15}-[\da-f]{32}$/

export function newReplyId(): string {
  return `${String(Date.now()).padStart(15, "0")}-${randomId()}`
}

export type ReplyState = Reason | "running" | "expired"

export function recordName(prefix: string, generation: number): string {
  return `${prefix}${NAME}-${String(generation)}`
}

export async function unlessMissing<T>(request: Promise<T>): Promise<T | undefined> {
  try {
    return await request
  } catch (error) {
    if (!hasCode(error, "not-found", "deleted")) throw error
    return undefined
  }
}

/** Returns the chat's replies, the latest first, or none without a listing. Only those of release 0.1.4 need one. */
export async function listReplies(streams: Headwater, prefix: string): Promise<{ reply: string; reason?: Reason }[]> {
  const depth = prefix.replace(/^\/?/, "/").split("/").length
  const replies = []
  try {
    // Each id begins with a zero, which spares most of the application's own streams.
    for await (const { name, reason } of streams.listing(`${prefix}0`, "desc", true)) {
      const segments = name.split("/")
      const reply = segments.at(-1) ?? ""
      if (segments.length === depth && REPLY_ID.test(reply)) replies.push({ reply, reason })
    }
  } catch (error) {
    const isRefused = error instanceof Refusal && NO_LISTING.includes(error.status)
    if (!isRefused && !(error instanceof NotRouted)) throw error
  }
  return replies
}

/** One request's view of the record, as of the last `read`. */
export class TurnRecord {
  readonly prefix: string
  /** The offset before the recent turns. */
  start = "-1"
  readonly #streams: Headwater
  readonly #replyOptions: StreamOptions
  #generation = 0
  #isCreator = false
  #turns: Turn[] = []
  /** Undefined if the stream does not exist. */
  #end: string | undefined

  constructor(streams: Headwater, prefix: string, { ttl, closeAfter = CLOSE_AFTER }: StreamOptions) {
    this.prefix = prefix.endsWith("/") ? prefix : `${prefix}/`
    this.#streams = streams
    this.#replyOptions = { ttl, closeAfter }
  }

  get name(): string {
    return recordName(this.prefix, this.#generation)
  }

  async read(): Promise<void> {
    this.#turns = []
    // An application may close all streams below the prefix. The record then continues in another.
    for (this.#generation = 0; ; this.#generation++) {
      const history = await unlessMissing(this.#streams.history<Turn>(this.name, { tail: RECENT }))
      this.#turns.push(...(history?.messages.filter(({ number, opening }) => number > 0 && !opening) ?? []))
      this.start = history?.start ?? "-1"
      this.#end = history?.offset
      if (history?.reason) continue
      const last = history?.messages.at(-1)
      if (last?.unconfirmed && (await this.stateOf(last.reply)) === "expired") {
        await this.#createStream(this.prefix + last.reply, this.#replyOptions)
      }
      return
    }
  }

  /** Creates the stream if the last read found none. */
  async create(): Promise<void> {
    if (this.#end !== undefined) return
    await this.#createRecord()
    await this.read()
  }

  async #createRecord(first?: Turn): Promise<void> {
    const options = { ...this.#replyOptions, closeAfter: LONGEST_TIMER }
    await this.#createStream(this.name, options, first && JSON.stringify([first]))
  }

  /** Does nothing if the stream exists. */
  async #createStream(name: string, options: StreamOptions, body?: string): Promise<void> {
    try {
      await create(this.#streams.http, streamPath(name), options, body)
    } catch (error) {
      if (!hasCode(error, "config-mismatch", "closed")) throw error
    }
  }

  /** If this request has created the record, notes that the first reply needs no create any more. */
  async confirm(): Promise<void> {
    if (!this.#isCreator) return
    try {
      await this.#streams.append(this.name, { number: 0 })
    } catch (error) {
      if (!hasCode(error, "not-found", "deleted", "closed")) throw error
    }
  }

  /** Returns the turn that has asked the same, unless its reply has failed or expired. */
  async findAnswered(subject: Subject): Promise<Turn | undefined> {
    const turn = findSame(this.#turns, subject)
    if (!turn) return undefined
    const end = await unlessMissing(this.#streams.history<Chunk>(this.prefix + turn.reply, { tail: FINAL_CHUNKS }))
    if (!end || end.reason === "failed" || end.reason === "abandoned") return undefined
    // A page can retry after an error before the reply is closed.
    return end.messages.some(({ type }) => type === "error") ? undefined : turn
  }

  /** Appends a turn for the reply once that is `created`. Returns another request's turn if that has asked the same. */
  async admit(subject: Subject, reply: string, created: Promise<void>): Promise<Turn> {
    if (this.#end === undefined && this.#turns.length === 0) {
      // Its failure is thrown below, so that a confirmation can follow the record's create.
      created.catch(() => undefined)
      await this.#createRecord({ ...(await this.#propose(subject, reply)), unconfirmed: true })
      this.#isCreator = true
      await created
      await this.read()
    }
    for (;;) {
      const [turn] = await Promise.all([this.create().then(() => this.#propose(subject, reply)), created])
      if (this.#turns.includes(turn) || (await this.#appendAtEnd(turn))) return turn
    }
  }

  async #propose(subject: Subject, reply: string): Promise<Turn> {
    // An append whose response was lost conflicts with its own retry.
    const admitted = this.#turns.find((turn) => turn.reply === reply) ?? (await this.findAnswered(subject))
    if (admitted) return admitted
    // The first number is the time, so that numbers still grow after the record has expired.
    const number = (this.#turns.at(-1)?.number ?? Date.now()) + 1
    const running = await this.#running()
    return { ...subject, number, reply, running: this.#turns.length > 0 ? running : await this.#begun(running) }
  }

  /** Returns false if the record has changed, after reading it again. */
  async #appendAtEnd(turn: Turn): Promise<boolean> {
    const path = streamPath(this.name)
    const action = `append to ${path}`
    const expected = this.#end
    const headers = { ...JSON_TYPE, "stream-expected-offset": expected ?? "" }
    try {
      const { status } = await this.#streams.http.send({
        action,
        method: "POST",
        path,
        headers,
        body: JSON.stringify([turn]),
      })
      if (status !== 204) throw badResponse(action)
      return true
    } catch (error) {
      if (hasCode(error, "unreachable")) throw error
      await this.read()
      if (this.#end === expected) throw error
      return false
    }
  }

  /** Tells followers of an accepted turn, unless its reply has done so. */
  async announce(turn: Turn, opening: Opening): Promise<void> {
    const begun = await this.#begun([turn.reply])
    if (begun.length > 0) return
    await this.read()
    // If the chat was deleted, its messages must not reach a record that a tab has created since.
    while (this.#end !== undefined && this.#turns.some(({ reply }) => reply === turn.reply)) {
      if (await this.#appendAtEnd({ ...turn, opening, unconfirmed: undefined })) return
    }
  }

  /** Returns the reply that a reload resumes. */
  async current(): Promise<{ reply: string; state: ReplyState; turn?: Turn } | undefined> {
    const reply = (await this.#candidates()).at(-1)
    if (reply === undefined) return undefined
    const state = await this.stateOf(reply)
    // A refused message must not hide a reply that goes on.
    const running = state === "failed" ? (await this.#running()).at(-1) : undefined
    const found = running ?? reply
    return { reply: found, state: running ? "running" : state, turn: this.#turns.find((turn) => turn.reply === found) }
  }

  async stateOf(reply: string): Promise<ReplyState> {
    const headers = await unlessMissing(head(this.#streams.http, streamPath(this.prefix + reply)))
    return headers ? (closeReason(headers) ?? "running") : "expired"
  }

  async stop(replies: string[]): Promise<void> {
    await Promise.all(replies.map((reply) => unlessMissing(this.#streams.stop(this.prefix + reply))))
  }

  async stopAll(also: string | undefined): Promise<void> {
    const replies = new Set(await this.#candidates())
    if (also !== undefined) replies.add(also)
    await this.stop([...replies])
  }

  async #running(): Promise<string[]> {
    const replies = await this.#candidates()
    const states = await Promise.all(replies.map((reply) => this.stateOf(reply)))
    return replies.filter((_, index) => states[index] === "running")
  }

  /** Returns the replies that have a chunk. Those whose turn is still to be admitted have none. */
  async #begun(replies: string[]): Promise<string[]> {
    const begun = []
    for (const reply of replies) {
      const end = await unlessMissing(this.#streams.history(this.prefix + reply, { tail: 1 }))
      if (end?.messages.length) begun.push(reply)
    }
    return begun
  }

  /** Returns the earlier replies that may be running, and then the latest one. */
  async #candidates(): Promise<string[]> {
    const latest = this.#turns.at(-1)
    return latest ? [...latest.running, latest.reply] : await this.#listed()
  }

  /** The chats of release 0.1.4 have replies, but no record. */
  async #listed(): Promise<string[]> {
    const replies = await listReplies(this.#streams, this.prefix)
    const candidates = replies.filter(({ reason }, index) => index === 0 || !reason)
    return candidates.map(({ reply }) => reply).reverse()
  }
}
