// Durations are in seconds throughout the package.

import { invalidArgument } from "./errors.js"
import { afterTurn } from "./runtime.js"
import { abortReason } from "./signals.js"

/** `setTimeout` fires at once after a longer delay. */
const LONGEST_TIMER = 2 ** 31 - 1
/** More than a request with a new connection takes. They pass in microseconds, unless the application is busy. */
const SPARE_TURNS = 12

export function now(): number {
  return performance.now() / 1000
}

export function checkDuration(name: string, seconds: number | undefined): void {
  if (seconds !== undefined && !(seconds >= 0)) throw invalidArgument(`${name} must be a number of seconds`)
}

export function startTimer(seconds: number, callback: () => void): number {
  return setTimeout(callback, Math.min(seconds * 1000, LONGEST_TIMER))
}

interface Timeout {
  cancel: () => void
  /** In Node and Bun, sets whether the timer keeps the process running, as it does at first. */
  holdProcess: (holds: boolean) => void
}

/**
 * Calls back when the time is up and the event loop has then had a few turns, so that a slow loop cannot cause a
 * timeout by itself.
 */
export function startTimeout(seconds: number, callback: () => void): Timeout {
  let isCancelled = false
  function countDown(turns: number) {
    if (isCancelled) return
    if (turns === 0) callback()
    else afterTurn(() => countDown(turns - 1))
  }
  const timer: number & { ref?: () => void; unref?: () => void } = startTimer(seconds, () => countDown(SPARE_TURNS))
  return {
    cancel() {
      isCancelled = true
      clearTimeout(timer)
    },
    holdProcess(holds) {
      if (holds) timer.ref?.()
      else timer.unref?.()
    },
  }
}

/** Limits a series of waits with one timer, because a timer for each would cost a reader more than its parsing. */
export class Silence {
  readonly #onTimeout: () => void
  #deadline: number | undefined
  #timeout: Timeout | undefined

  constructor(onTimeout: () => void) {
    this.#onTimeout = onTimeout
  }

  /** No wait may have a shorter limit than the one before. */
  begin(seconds: number): void {
    this.#deadline = now() + seconds
    this.#timeout ??= startTimeout(seconds, this.#check)
    this.#timeout.holdProcess(true)
  }

  /** `close` may never follow, because a program can drop a reader's iterator without ending it. */
  end(): void {
    this.#deadline = undefined
    this.#timeout?.holdProcess(false)
  }

  close(): void {
    this.#timeout?.cancel()
  }

  readonly #check = (): void => {
    this.#timeout = undefined
    if (this.#deadline === undefined) return
    const left = this.#deadline - now()
    if (left > 0) this.#timeout = startTimeout(left, this.#check)
    else this.#onTimeout()
  }
}

/** Throws the signal's reason as soon as it is aborted, even if the promise never settles. */
export function abortable<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    function abort() {
      reject(abortReason(signal))
    }
    if (signal?.aborted) abort()
    signal?.addEventListener("abort", abort)
    void promise.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort))
  })
}

export async function sleep(seconds: number, signal: AbortSignal | undefined): Promise<void> {
  let timer: number | undefined
  try {
    await abortable(new Promise<void>((resolve) => (timer = startTimer(seconds, resolve))), signal)
  } finally {
    clearTimeout(timer)
  }
}
