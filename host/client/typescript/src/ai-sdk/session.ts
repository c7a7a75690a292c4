// What a transport knows of one chat, and the replies that it is passing to the SDK.

import { throwIfAborted } from "../signals.js"
import { sleep } from "../time.js"
import { Replayer } from "./replay.js"
import type { Message, Part, ReplyLink } from "./route.js"
import { childOf } from "./signals.js"

export class Session {
  readonly replayer = new Replayer()
  /** The messages that the page has loaded or last sent, if the application tells them. */
  messages: readonly Message[] | undefined
  /** The last turn that the page has loaded, in whole or in part. */
  loaded: number | undefined
  /** The last turn that the page has sent or followed. */
  shown = 0
  sends = 0
  /** Returns the page's messages, while it follows the chat. */
  followed: (() => Message[]) | undefined
  /** Called when the backend has accepted a message, so that a follower which it has refused asks again. */
  onSent: (() => void) | undefined
  /** The last reply. A promise, so that a stop can wait for those that are still being started. */
  started: Promise<ReplyLink | undefined> | undefined
  readonly #deliveries = new Set<AbortController>()
  #chat: unknown

  /** Forgets the turns that were shown, if another instance of the SDK's `Chat` has shown them. */
  attach(chat: unknown): void {
    if (this.#chat && this.#chat !== chat) {
      this.loaded = undefined
      this.shown = 0
    }
    this.#chat = chat
  }

  track<Link extends ReplyLink | undefined>(request: Promise<Link>): Promise<Link> {
    this.started = Promise.all([request.catch(() => undefined), this.started]).then(([link]) => link)
    return request
  }

  /** The page is busy until the returned controller is aborted. */
  begin(signal: AbortSignal | undefined): AbortController {
    throwIfAborted(signal)
    const delivery = childOf(signal)
    this.#deliveries.add(delivery)
    delivery.signal.addEventListener("abort", () => this.#deliveries.delete(delivery))
    return delivery
  }

  disconnect(): void {
    for (const delivery of this.#deliveries) delivery.abort()
  }

  async idle(signal: AbortSignal): Promise<void> {
    do {
      for (const delivery of this.#deliveries) await sleep(Infinity, delivery.signal).catch(() => undefined)
      // The SDK has yet to finish the message, and may send the next one by itself.
      await sleep(0, signal)
    } while (this.#deliveries.size > 0)
  }
}

/** Its chunks are untyped, so that it fits the `UIMessageChunk` of any version of the SDK. */
export function toStream(chunks: AsyncIterator<Part>, delivery: AbortController): ReadableStream {
  const source: UnderlyingDefaultSource<Part> = {
    async pull(controller) {
      try {
        const next = await chunks.next()
        throwIfAborted(delivery.signal)
        if (!next.done) {
          controller.enqueue(next.value)
          return
        }
        controller.close()
      } catch (error) {
        controller.error(error)
      }
      delivery.abort()
    },
    cancel: () => delivery.abort(),
  }
  // An error discards the chunks that a stream has queued, so it must not read ahead.
  return new ReadableStream(source, { highWaterMark: 0 })
}
