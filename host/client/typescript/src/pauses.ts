// Turns batches off after a failure, and logs each cause once, unless it is an outage or an older server.

import { hasCode, HeadwaterError } from "./errors.js"
import { isTemporary } from "./retry.js"
import { now } from "./time.js"

/** How long batches are off. The time quadruples with each failure in a row. */
const FIRST_PAUSE = 0.25
export const LONGEST_PAUSE = 60

/** After the last two, the next batch would fail too. */
export type Failure = "slow" | "temporary" | "no route" | "unexpected"

export function failureOf(error: unknown): Failure {
  if (!(error instanceof HeadwaterError)) return "unexpected"
  if (isTemporary(error) || error.status === 401 || hasCode(error, "invalid-batch")) return "temporary"
  return error.status === 404 ? "no route" : "unexpected"
}

export class Pauses {
  #until = 0
  #next = FIRST_PAUSE
  #hasFailed = false
  #worksAlone = false
  readonly #logged = new Set<string>()

  get isPaused(): boolean {
    return now() < this.#until
  }

  recordResults(): void {
    this.#next = FIRST_PAUSE
    this.#hasFailed = false
    this.#worksAlone = false
  }

  recordSingle(): void {
    this.#worksAlone = this.#hasFailed
  }

  recordFailure(failure: Failure, cause: unknown): void {
    // Concurrent batches fail together, and must count only once.
    if (this.isPaused) return
    const seconds = failure === "slow" || failure === "temporary" ? this.#next : LONGEST_PAUSE
    this.#until = now() + seconds
    this.#next = Math.min(4 * seconds, LONGEST_PAUSE)
    this.#hasFailed = true
    // In an outage, single requests fail too. A busy server may be slow a few times.
    const persists = failure === "temporary" || (failure === "slow" && seconds === LONGEST_PAUSE)
    if (failure === "unexpected" || (persists && this.#worksAlone)) this.#log(cause)
  }

  #log(cause: unknown): void {
    const key = cause instanceof HeadwaterError ? cause.code : String((Object(cause) as { name?: unknown }).name)
    if (this.#logged.has(key)) return
    this.#logged.add(key)
    const problem = "batches fail, so appends go alone and take more CPU time (`batchDelay: null` stops trying)"
    // The cause can quote a proxy.
    console.warn("headwater-client: %s: %s", problem, String(cause).replace(/\p{Cc}/gu, " "))
  }
}
