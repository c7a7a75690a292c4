// Shows a page the turns of other pages, one at a time and in the order of the record.

import { hasCode, type HeadwaterError } from "../errors.js"
import { throwIfAborted } from "../signals.js"
import { abortable, sleep } from "../time.js"
import { unexpected, type Backend, type ChatCall } from "./backend.js"
import { isHidden, onVisibilityChange, readBatches, readReply } from "./reading.js"
import { asOpening } from "./replay.js"
import type { Message, Part, RecordLink, Turn } from "./route.js"
import { toStream, type Session } from "./session.js"
import { childOf } from "./signals.js"
import { answersLast, findLast, lacksReply, savedAnswer, withOpening } from "./subject.js"
import type { HeadwaterChatTransport } from "./transport.js"
import { viewOf, type AssignableChat, type FollowedChat, type View } from "./view.js"

const QUERY = { follow: "1" }
const FIRST_DELAY = 0.25
const LONGEST_DELAY = 10

/** Shows the questions of other pages and their answers, until the returned function is called. */
export function followChat<M>(
  transport: HeadwaterChatTransport,
  chat: FollowedChat<M> | AssignableChat<M>,
): () => void {
  const view = viewOf(chat as unknown as FollowedChat<Message>)
  const session = transport.session(view.id)
  const following = new AbortController()
  const follower = new Follower(transport.backend, session, view, following.signal)
  function end() {
    if (session.followed === view.get) session.followed = undefined
    following.abort()
  }
  session.attach(chat.resumeStream)
  session.followed = view.get
  follower.run().catch((error: unknown) => {
    if (!following.signal.aborted) console.error(error)
    end()
  })
  return end
}

class Follower {
  readonly #backend: Backend
  readonly #session: Session
  readonly #chat: View
  readonly #call: ChatCall & { abortSignal: AbortSignal }
  /** The turn that was current when the page was loaded. The page that sent it may be gone, so this runs its tools. */
  #resumed: number | undefined

  constructor(backend: Backend, session: Session, chat: View, abortSignal: AbortSignal) {
    this.#backend = backend
    this.#session = session
    this.#chat = chat
    this.#call = { chatId: chat.id, abortSignal }
  }

  /** Ends only if it is aborted, or if the handler does not let pages follow. A 403 may last only a while. */
  async run(): Promise<never> {
    let isLate = false
    for (let delay = FIRST_DELAY; ; delay = Math.min(2 * delay, LONGEST_DELAY)) {
      try {
        const link = await this.#backend.ask<RecordLink>("GET", this.#call, QUERY)
        if (link?.current === undefined) throw unexpected()
        // After a failure, the current turn may have begun since the page was loaded.
        if (!isLate) this.#noteLoad(link.current, link.current)
        for await (const turns of readBatches<Turn>(this.#backend, this.#call, QUERY, link, true)) {
          if (this.#resumed === undefined) this.#noteLoad(this.#lastKnown(turns))
          for (const turn of turns) await this.#follow(turn)
          delay = FIRST_DELAY
        }
      } catch (error) {
        throwIfAborted(this.#call.abortSignal)
        if (hasCode(error, "http-400")) throw error
        this.#backend.options.onRetry?.(error as HeadwaterError)
      }
      isLate = true
      await this.#wait(delay)
    }
  }

  /** Notes once which turn the page has loaded, unless the application has told it, and which one it resumes. */
  #noteLoad(loaded: number, current?: number): void {
    this.#session.loaded ??= loaded
    this.#resumed ??= isHidden() || this.#session.shown > 0 ? 0 : (current ?? this.#session.loaded)
  }

  /** Returns the number of the last turn whose question the page has, or 0. */
  #lastKnown(turns: Turn[]): number {
    const messages = this.#chat.get()
    const known = turns.filter((turn) => turn.question && findLast(messages, turn.question))
    return Math.max(0, ...known.map(({ number }) => number))
  }

  /** Ends early if the page sends a message or is shown, because its user is then about to need the other turns. */
  async #wait(seconds: number): Promise<void> {
    const waiting = childOf(this.#call.abortSignal)
    this.#session.onSent = () => waiting.abort()
    onVisibilityChange(() => waiting.abort(), waiting.signal)
    await sleep(seconds, waiting.signal).catch(() => undefined)
    waiting.abort()
    throwIfAborted(this.#call.abortSignal)
  }

  /** Waits until the page is idle, unless it is past the turn. */
  async #isDue({ number }: Turn): Promise<boolean> {
    const session = this.#session
    if (number < (session.loaded ?? 0) || number <= session.shown) return false
    await session.idle(this.#call.abortSignal)
    return number > session.shown
  }

  async #follow(turn: Turn): Promise<void> {
    if (!(await this.#isDue(turn))) return
    const link = await this.#backend.ask("GET", this.#call, { reply: turn.reply })
    if (!link) return
    const isLoaded = turn.number === this.#session.loaded
    if (isLoaded) {
      const messages = this.#chat.get()
      // The application may have saved a few tokens that came after the stop, which no other page shows.
      const isStopped = link.reason === "stopped" && answersLast(turn, messages)
      if (!isStopped && !lacksReply(messages, turn, link.ended)) return
    }

    // A reply that the SDK has got goes on if the page stops following.
    const reading = new AbortController()
    try {
      const rest = readReply(this.#backend, { ...this.#call, abortSignal: reading.signal }, link, true)
      const first: Promise<{ value: unknown }> = turn.opening ? Promise.resolve({ value: turn.opening }) : rest.next()
      const opening = asOpening((await abortable(first.catch(ignoreEnding), this.#call.abortSignal))?.value)
      // Without an opening, the application has not accepted the turn.
      if (!(opening || isLoaded) || !(await this.#isDue(turn))) return

      let messages = this.#chat.get()
      const id = isLoaded ? savedAnswer(messages, turn) : undefined
      if (opening) {
        if (!isLoaded || !answersLast(turn, messages)) messages = withOpening(messages, opening)
        // The replay rebuilds the answer. SDK 6 would add to one that has an unfinished call.
        if (id !== undefined || turn.continues?.id === messages.at(-1)?.id) messages = messages.slice(0, -1)
        this.#chat.set(messages)
        this.#session.shown = turn.number
      }
      await this.#deliver(
        this.#session.replayer.replay(prepend(first, rest), turn, id, turn.number === this.#resumed),
        reading,
      )
    } finally {
      reading.abort()
    }
  }

  async #deliver(chunks: AsyncIterator<Part>, reading: AbortController): Promise<void> {
    const delivery = this.#session.begin(reading.signal)
    delivery.signal.addEventListener("abort", () => reading.abort())
    // The SDK hands the stream back to `reconnectToStream`.
    await this.#chat.resume({ metadata: toStream(chunks, delivery) })
    this.#chat.set(this.#session.replayer.complete(this.#chat.get()))
  }
}

/** Ignores the error of a reply that has ended early, but not that of a failed read. */
function ignoreEnding(error: unknown): undefined {
  const { name, code } = error as { name: string; code: string }
  if (name !== "AbortError" && code !== "failed" && code !== "abandoned") throw error
}

async function* prepend(first: Promise<{ value: unknown }>, rest: AsyncIterable<Part>): AsyncIterable<Part> {
  const { value } = await first
  if (value) yield value as Part
  yield* rest
}
