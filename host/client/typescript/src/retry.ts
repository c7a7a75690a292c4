// Decides whether and when a failed request is repeated.

import { HeadwaterError, NotRouted, Refusal } from "./errors.js"
import type { Call } from "./http.js"
import type { Route, Target } from "./routes.js"
import { throwIfAborted } from "./signals.js"
import { now, sleep } from "./time.js"

export interface RequestOptions {
  /** Seconds that one attempt waits for the server. Default: 15. */
  timeout?: number
  /** Seconds for which failures are retried. Default: 30, or 300 once a write or a read is under way. */
  retryFor?: number
  /** Called with each failure that will be retried. */
  onRetry?: (error: HeadwaterError) => void
  /** Replaces the global `fetch`. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>
}

/** `first` notices a wrong URL soon, and `underWay` outlasts an outage. With `none`, there is one attempt. */
export type Patience = "first" | "underWay" | "none"

export const RETRY_FOR = { first: 30, underWay: 300 }
const FIRST_DELAY = 0.1
const LONGEST_DELAY = 2

export function isTemporary(error: HeadwaterError): boolean {
  const { code, status = 0 } = error
  if (error instanceof NotRouted || code === "unreachable" || status === 408 || status === 429) return true
  return status >= 500 && status !== 501 && status !== 507
}

/** Such an attempt may have had its effect. Even a node's 503 can follow a proxy's attempt on another node. */
export function isOutage(error: HeadwaterError): boolean {
  return isTemporary(error) && error.status !== 429
}

/** The header holds seconds or a date. */
function retryAfter(error: HeadwaterError): number {
  const value = error instanceof Refusal ? error.headers.get("retry-after") : null
  if (value === null) return 0
  return /^\d+$/.test(value) ? Number(value) : (Date.parse(value) - Date.now()) / 1000 || 0
}

/** One series of failures without a success in between. */
export class Retries {
  readonly #route: Route
  readonly #options: RequestOptions
  readonly #limit: number
  #deadline: number | undefined
  #delay = FIRST_DELAY
  #renewed = false

  constructor(route: Route, options: RequestOptions, patience: Patience) {
    this.#route = route
    this.#options = options
    this.#limit = patience === "none" ? 0 : (options.retryFor ?? RETRY_FOR[patience])
  }

  /** Waits until the next attempt is due, or throws the error if there must be none. */
  async wait(
    error: unknown,
    target: Target | undefined,
    call: Pick<Call, "signal" | "onUnknownOutcome">,
  ): Promise<void> {
    throwIfAborted(call.signal)
    if (!(error instanceof HeadwaterError)) throw error
    if (error.status === 401) {
      if (!this.#route.renew()) throw error
      if (!this.#renewed) {
        this.#renewed = true
        return
      }
      if (error.code !== "token-expired") throw error
    } else if (!isTemporary(error)) {
      throw error
    } else if (target && isOutage(error)) {
      this.#route.avoid(target)
      call.onUnknownOutcome?.(error)
    }

    this.#deadline ??= now() + this.#limit
    const delay = Math.max(retryAfter(error), this.#delay * (0.5 + Math.random() / 2))
    if (now() + delay > this.#deadline) throw error
    this.#delay = Math.min(2 * this.#delay, LONGEST_DELAY)
    this.#options.onRetry?.(error)
    await sleep(delay, call.signal)
  }
}
