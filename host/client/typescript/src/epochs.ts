// Numbers a client's appends, so that copies of a process, as from a memory snapshot, do not repeat each other's
// numbers. The server would take the later append for a duplicate, and acknowledge it without storing it.

import { newProducerId, type Producer } from "./protocol.js"

/** An epoch is `tick * SPREAD + noise`, and must stay below 2^53. The ticks last for 99 days. */
const SPREAD = 2 ** 20
const TICKS = 2 ** 33

export class Epochs {
  /** One id serves all appends, because a stream accepts only 10,000 of them in an hour. */
  #id: string | undefined
  #drawnAt = 0
  #tick = 0

  /** Returns a higher epoch each time, even if the clock steps back. */
  next(): Producer {
    const time = Date.now()
    // By following the clock, copies that take turns do not fence each other.
    this.#tick = Math.max(this.#tick + 1, time - this.#drawnAt)
    if (this.#id === undefined || this.#tick >= TICKS) {
      this.#id = newProducerId()
      this.#drawnAt = time
      this.#tick = 0
    }
    return { id: this.#id, epoch: this.#tick * SPREAD + noise() }
  }

  /** Leaves the id to the copy that has fenced this one. */
  abandon(id: string): void {
    if (this.#id === id) this.#id = undefined
  }
}

/** Copies may share their clock or the state of their random generator, so both count. */
function noise(): number {
  const [random = 0] = crypto.getRandomValues(new Uint32Array(1))
  return (random + Math.floor(performance.now() * 1000)) % SPREAD
}
