// Shows a page the turns of other pages, one at a time and in the order of the record.

import type { HeadwaterError } from "../errors.js"
import { abortable, sleep } from "../time.js"
import { unexpected, type Backend, type ChatCall } from "./backend.js"
import { isHidden, readBatches, readReply } from "./reading.js"
import { asOpening } from "./replay.js"
import type { Message, Part, RecordLink, Turn } from "./route.js"
import { toStream, type Session } from "./session.js"
import { answersLast, lacksReply, savedAnswer, withOpening } from "./subject.js"
import type { HeadwaterChatTransport } from "./transport.js"

/** What `useChat` returns. */
export interface FollowedChat<M> {
  id: string
  setMessages: (update: (messages: M[]) => M[]) => void
  resumeStream: (options: { metadata: unknown }) => Promise<void>
}

const QUERY = { follow: "1" }
const FIRST_DELAY = 0.25
const LONGEST_DELAY = 10

/** Shows the questions of other pages and their answers, until the returned function is called. */
export function followChat<M>(transport: HeadwaterChatTransport, chat: FollowedChat<M>): () => void {
  const session = transport.session(chat.id)
  const following = new AbortController()
  const follower = new Follower(transport.backend, session, chat as unknown as FollowedChat<Message>, following.signal)
  function end() {
    if (session.followed === follower.messages) session.followed = undefined
    following.abort()
  }
  session.attach(chat.resumeStream)
  session.followed = follower.messages
  follower.run().catch((error: unknown) => {
    if (!following.signal.aborted) console.error(error)
    end()
  })
  return end
}

class Follower {
  readonly #backend: Backend
  readonly #session: Session
  readonly #chat: FollowedChat<Message>
  readonly #call: ChatCall & { abortSignal: AbortSignal }
  /** The turn that was current when the page was loaded. The page that sent it may be gone, so this runs its tools. */
  #resumed: number | undefined

  constructor(backend: Backend, session: Session, chat: FollowedChat<Message>, abortSignal: AbortSignal) {
    this.#backend = backend
    this.#session = session
    this.#chat = chat
    this.#call = { chatId: chat.id, abortSignal }
  }

  /** The `messages` of `useChat` are only those of one render. */
  readonly messages = (): Message[] => {
    let current: Message[] = []
    this.#chat.setMessages((messages) => (current = messages))
    return current
  }

  /** Ends only if it is aborted, or if the backend refuses it. */
  async run(): Promise<never> {
    for (let delay = FIRST_DELAY; ; delay = Math.min(2 * delay, LONGEST_DELAY)) {
      try {
        const link = await this.#backend.ask<RecordLink>("GET", this.#call, QUERY)
        if (link?.current === undefined) throw unexpected()
        this.#session.loaded ??= link.current
        this.#resumed ??= isHidden() || this.#session.shown > 0 ? 0 : link.current
        for await (const turns of readBatches<Turn>(this.#backend, this.#call, QUERY, link, true)) {
          for (const turn of turns) await this.#follow(turn)
          delay = FIRST_DELAY
        }
      } catch (error) {
        this.#call.abortSignal.throwIfAborted()
        if (/^http-40[03]$/.test((error as HeadwaterError).code)) throw error
        this.#backend.options.onRetry?.(error as HeadwaterError)
      }
      await sleep(delay, this.#call.abortSignal)
    }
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
      const messages = this.messages()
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

      let messages = this.messages()
      const id = isLoaded ? savedAnswer(messages, turn) : undefined
      if (opening) {
        if (!isLoaded || !answersLast(turn, messages)) messages = withOpening(messages, opening)
        // The replay rebuilds the answer. SDK 6 would add to one that has an unfinished call.
        if (id !== undefined || turn.continues?.id === messages.at(-1)?.id) messages = messages.slice(0, -1)
        this.#chat.setMessages(() => messages)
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
    await this.#chat.resumeStream({ metadata: toStream(chunks, delivery) })
    this.#chat.setMessages((messages) => this.#session.replayer.complete(messages))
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
