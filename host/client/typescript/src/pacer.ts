// Makes concurrent writers send at the same moment, so that their requests can share a batch.

import { afterTurn } from "./runtime.js"
import { now, startTimer } from "./time.js"

interface Waiter {
  path: string
  resume: () => void
  timer: number
}

/** Releases its waiters in rounds, which are `delay` seconds apart. */
export class Pacer {
  readonly #delay: number
  #waiters: Waiter[] = []
  #nextRound = 0
  /** The stream that had the last round to itself. */
  #lonePath: string | undefined

  constructor(delay: number) {
    this.#delay = delay
  }

  /** Waits for the next round, but at most `limit` seconds. Returns undefined if no other stream is active. */
  wait(path: string, limit = Infinity): Promise<void> | undefined {
    let delay = this.#delay
    if (this.#waiters.length === 0) {
      if (path === this.#lonePath) {
        this.#nextRound = now() + this.#delay
        return undefined
      }
      delay = Math.max(0, this.#nextRound - now())
      if (delay === 0) afterTurn(this.release)
    }
    // Each waiter has a timer, because a serverless platform may drop those of a request that has ended.
    const timer = startTimer(Math.min(delay, limit), this.release)
    return new Promise((resume) => this.#waiters.push({ path, resume, timer }))
  }

  /** Starts the next round now. */
  readonly release = (): void => {
    const waiters = this.#waiters
    if (waiters.length === 0) return
    this.#waiters = []
    this.#nextRound = now() + this.#delay
    this.#lonePath = waiters.length === 1 ? waiters[0]?.path : undefined
    for (const { resume, timer } of waiters) {
      clearTimeout(timer)
      resume()
    }
  }
}
