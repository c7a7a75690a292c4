// The browser's half of the adapter. It asks the backend for signed URLs, and reads the replies from Headwater.

import { abortable } from "../time.js"
import { Backend, type BackendOptions, type ChatCall, type SendCall } from "./backend.js"
import { readReply } from "./reading.js"
import { asOpening } from "./replay.js"
import type { Message, Part, ReplyLink } from "./route.js"
import { Session, toStream } from "./session.js"
import { findLast, lacksReply, savedAnswer } from "./subject.js"

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- The default must fit any application's `UIMessage`.
type AnyMessage = any

export interface ChatTransportOptions<M = AnyMessage> extends BackendOptions<M> {
  /**
   * The messages that the page has loaded for the first chat that uses this transport. With these, a resume also
   * replays an ended reply to their last question, if they lack it. Without them, it finds only a reply in progress.
   */
  initialMessages?: readonly { id: string }[]
  /** The `turn` that saved those messages, or 0. `followChat` shows all later turns. Default: the latest turn. */
  initialTurn?: number | string | bigint
}

/** A `ChatTransport` for `useChat`. */
export class HeadwaterChatTransport<M = AnyMessage> {
  /** Tells the SDK that a resumed reply starts at its beginning. */
  readonly resumeStreamIsReplay = true
  /** @internal With a tag, Vue does not wrap this in a proxy, which could not reach the private fields. */
  readonly [Symbol.toStringTag] = "HeadwaterChatTransport"
  readonly #options: ChatTransportOptions
  /** @internal */
  readonly backend: Backend
  readonly #sessions = new Map<string, Session>()

  constructor(options: ChatTransportOptions<M> = {}) {
    this.#options = options
    this.backend = new Backend(this.#options)
  }

  async sendMessages(call: SendCall): Promise<ReadableStream> {
    const session = this.session(call.chatId)
    const messages = session.replayer.complete(call.messages as Message[])
    // An earlier reply would bring back a message that was removed, or grow beyond what other pages are sent.
    if (session.followed || call.trigger === "regenerate-message" || call.messageId) session.disconnect()
    session.sends += 1
    session.messages &&= messages
    const delivery = session.begin(call.abortSignal)
    try {
      const link = await abortable(session.track(this.backend.send({ ...call, messages })), delivery.signal)
      session.onSent?.()
      return toStream(this.#readOwn(session, { ...call, abortSignal: delivery.signal }, link), delivery)
    } catch (error) {
      delivery.abort()
      throw error
    }
  }

  async reconnectToStream(call: ChatCall): Promise<ReadableStream | null> {
    if (call.metadata instanceof ReadableStream) return call.metadata
    const session = this.session(call.chatId)
    const delivery = session.begin(call.abortSignal)
    let chunks
    try {
      chunks = await this.#resume(session, { ...call, abortSignal: delivery.signal })
      return chunks ? toStream(chunks, delivery) : null
    } finally {
      if (!chunks) delivery.abort()
    }
  }

  /**
   * Stops the chat's running replies for every reader, and aborts their models. The SDK's own `stop` only disconnects
   * this page, because `useChat` also calls it when the user navigates away.
   */
  async stop(chatId: string): Promise<void> {
    const link = await this.#sessions.get(chatId)?.started
    await this.backend.ask("DELETE", { chatId }, link && { reply: link.reply })
  }

  /** @internal */
  session(chatId: string): Session {
    let session = this.#sessions.get(chatId)
    if (session) return session
    session = new Session()
    if (this.#sessions.size === 0) {
      session.messages = this.#options.initialMessages
      if (this.#options.initialTurn !== undefined) session.loaded = Number(this.#options.initialTurn)
    }
    // A page that returns to a chat loads its messages again.
    for (const other of this.#sessions.values()) other.messages = undefined
    this.#sessions.set(chatId, session)
    return session
  }

  async *#readOwn(session: Session, call: ChatCall, link: ReplyLink): AsyncGenerator<Part, void> {
    for await (const chunk of readReply(this.backend, call, link)) {
      if (!asOpening(chunk)) yield chunk
      // A repeated turn is left to the follower, because the first request may have had other results of tools.
      else if (link.turn && !link.repeated) session.shown = link.turn.number
    }
  }

  async #resume(session: Session, call: ChatCall): Promise<AsyncIterator<Part> | undefined> {
    const { sends } = session
    const link = await abortable(session.track(this.backend.ask("GET", call)), call.abortSignal)
    // A page that has sent a message meanwhile is reading its reply already.
    if (!link || session.sends !== sends) return undefined
    const { turn, ended } = link
    const messages = session.followed?.() ?? session.messages
    // The follower shows a turn with its question. A reply without a turn may be about to get one.
    const isFollowed = turn ? turn.number > session.shown : messages?.at(-1)?.role !== "user"
    if (session.followed && isFollowed) return undefined
    let id
    if (turn && messages?.every(({ role }) => role)) {
      if (!lacksReply(messages, turn, ended)) return undefined
      id = savedAnswer(messages, turn)
    } else if (ended && (await this.#isLoaded(messages, call, link))) {
      return undefined
    }
    return session.replayer.replay(readReply(this.backend, call, link), turn, id, true)
  }

  /** Decides by the id of the answer, if the reply has no turn or the messages have no roles. */
  async #isLoaded(messages: readonly Message[] | undefined, call: ChatCall, link: ReplyLink): Promise<boolean> {
    if (!messages || messages.at(-1)?.role === "assistant") return true
    for await (const { type, messageId } of readReply(this.backend, call, link)) {
      if (type === "start") return findLast(messages, messageId) !== undefined
    }
    return false
  }
}
