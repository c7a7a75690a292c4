// The messages that a source has produced and that are not yet in a request.

import { LARGEST_ENTRY, type Encoded } from "./protocol.js"

/** The bound of a request, and of what waits for the next one. A larger message has a request of its own. */
export const REQUEST_BYTES = 512 * 1024

/** A bounded queue between one task that adds messages and one that takes them. */
export class Backlog {
  readonly #messages: Encoded[] = []
  #bytes = 0
  #ended = false
  /** Only one side can be waiting, because the queue is never both empty and full. */
  #wake: (() => void) | undefined
  /** Called after each change that leaves the queue urgent. */
  onUrgent: (() => void) | undefined

  /** Waits while the queue is full. */
  async add(message: Encoded): Promise<void> {
    this.#messages.push(message)
    this.#bytes += message.bytes
    this.#wake?.()
    if (this.isUrgent) this.onUrgent?.()
    while (this.#bytes >= REQUEST_BYTES && !this.#ended) await this.#changed()
  }

  /** Waits for a message, or for the end. */
  async ready(): Promise<void> {
    while (this.#messages.length === 0 && !this.#ended) await this.#changed()
  }

  /** Returns as many messages as fit in a request. */
  take(): Encoded[] {
    let count = 0
    let bytes = 0
    for (const message of this.#messages) {
      if (count > 0 && bytes + message.bytes > REQUEST_BYTES) break
      count += 1
      bytes += message.bytes
    }
    this.#bytes -= bytes
    this.#wake?.()
    return this.#messages.splice(0, count)
  }

  /** Whether waiting for other streams would only delay the close, or a request that goes alone. */
  get isUrgent(): boolean {
    return this.#ended || this.#bytes > LARGEST_ENTRY
  }

  /** Whether the last message has been taken. */
  get isDrained(): boolean {
    return this.#ended && this.#messages.length === 0
  }

  end(): void {
    this.#ended = true
    this.#wake?.()
    this.onUrgent?.()
  }

  #changed(): Promise<void> {
    return new Promise((resolve) => (this.#wake = resolve))
  }
}
