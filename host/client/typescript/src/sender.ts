// Sends a client's appends, closes and renewals. Those of one turn of the event loop share a batch. A batch is only ever
// the first attempt: whatever it does not settle is sent alone, which the producer's sequence number makes safe.

import { Batch, type Result } from "./batch.js"
import { Refusal } from "./errors.js"
import type { Call, Http, Sender, Success } from "./http.js"
import { Pacer } from "./pacer.js"
import { failureOf, LONGEST_PAUSE, Pauses } from "./pauses.js"
import { LARGEST_ENTRY, RENEW } from "./protocol.js"
import type { Target } from "./routes.js"
import { afterTurn, HAS_TURNS, ISOLATES_REQUESTS } from "./runtime.js"
import { throwIfAborted } from "./signals.js"
import { checkDuration, now } from "./time.js"

const BATCH_DELAY = 0.02
/** Up to this many concurrent calls of `append` are sent without gathering. */
const FEW_CALLERS = 16
/** How long an entry waits for its result, which a proxy may hold back until the slowest stream has responded. */
const SLOW = 0.5
/** That time is counted in ticks, so that a busy or frozen process does not take all streams for slow. */
const SLOW_TICKS = 10

export function createSender(http: Http, delay: number | null = BATCH_DELAY): Sender {
  if (delay === null) return http
  checkDuration("batchDelay", delay)
  return ISOLATES_REQUESTS ? http : new BatchSender(http, delay)
}

function fitsBatch({ path, body = "" }: Call): boolean {
  // A name with an empty segment may have no form that is relative to the batch's root.
  return path.length + body.length <= LARGEST_ENTRY && !path.includes("//") && !path.endsWith("/")
}

/** Streams in the lane `slow` share batches only with each other, and those in `alone` with none. */
type Lane = "normal" | "slow" | "alone"

class BatchSender implements Sender {
  readonly #http: Http
  readonly #pacer: Pacer
  readonly #pauses = new Pauses()
  /** The batches that leave at the end of this turn. */
  readonly #open = new Map<Lane, Batch>()
  /** The streams that are not in the normal lane. */
  readonly #lanes = new Map<string, Lane>()
  #lanesExpire = 0
  #awaitedCalls = 0
  /** Whether an awaited call has ended in this turn, so that the next one may come from the same caller. */
  #awaitedJustEnded = false

  constructor(http: Http, delay: number) {
    this.#http = http
    this.#pacer = new Pacer(delay)
  }

  gather(path: string, limit?: number): Promise<void> | undefined {
    return this.#pauses.isPaused ? undefined : this.#pacer.wait(path, limit)
  }

  readonly stopGathering = (): void => {
    this.#pacer.release()
  }

  send(call: Call): Promise<Success> {
    return call.isAwaited ? this.#sendAwaited(call) : this.#sendNow(call)
  }

  async #sendAwaited(call: Call): Promise<Success> {
    this.#awaitedCalls += 1
    try {
      const mayBeSequential = !HAS_TURNS || this.#awaitedJustEnded || this.#awaitedCalls <= FEW_CALLERS
      if (!mayBeSequential && fitsBatch(call)) await this.gather(call.path)
      return await this.#sendNow(call)
    } finally {
      this.#awaitedCalls -= 1
      this.#awaitedJustEnded = true
      afterTurn(() => (this.#awaitedJustEnded = false))
    }
  }

  async #sendNow(call: Call): Promise<Success> {
    throwIfAborted(call.signal)
    const path = call.path.endsWith(RENEW) ? call.path.slice(0, -RENEW.length) : call.path
    const batch = this.#batchFor(path, call)
    const result = batch && (await this.#resultOf(batch, path, call))
    if (!result) return this.#sendAlone(path, call)

    const target = batch.target as Target
    const { status, headers = {}, problem } = result
    if (status >= 200 && status < 300) {
      this.#lanes.delete(path)
      // Building a `Headers` would take longer than all other work for an entry.
      const fields = { get: (name: string) => headers[name] ?? null, has: (name: string) => name in headers }
      return { status, headers: fields, body: "", base: target.base }
    }
    if (status === 403 || status === 404) {
      // A proxy or a custom `fetch` may choose the cluster or the credential by the stream.
      const response = await this.#http.send(call)
      this.#lanes.set(path, "alone")
      return response
    }
    const error = new Refusal(call.action, { status, headers: new Headers(headers) }, JSON.stringify(problem ?? {}))
    const retries = this.#http.retries(call.patience)
    await retries.wait(error, target, call)
    return this.#http.send(call, retries)
  }

  /** Returns undefined if the call must go alone. */
  #batchFor(path: string, call: Call): Batch | undefined {
    const time = now()
    if (time > this.#lanesExpire) {
      this.#lanes.clear()
      this.#lanesExpire = time + LONGEST_PAUSE
    }
    const lane = this.#lanes.get(path) ?? "normal"
    if (this.#pauses.isPaused || lane === "alone" || !fitsBatch(call)) return undefined

    if (this.#open.get(lane)?.isFull) this.#flush()
    const batch = this.#open.get(lane) ?? new Batch()
    this.#open.set(lane, batch)
    // The server would run the entries of one stream one after another.
    return batch.has(path) ? undefined : batch
  }

  /** Each entry has its own timers, because a serverless platform may drop those of a request that has ended. */
  #resultOf(batch: Batch, path: string, call: Call): Promise<Result | undefined> {
    let ticks = 0
    const tick = () => {
      ticks += 1
      if (ticks < SLOW_TICKS) return
      this.#lanes.set(path, "slow")
      batch.giveUp(path)
    }
    const timer = setInterval(tick, (1000 * SLOW) / SLOW_TICKS)
    afterTurn(this.#flush)
    return new Promise((resolve) => {
      function settle(result?: Result) {
        clearInterval(timer)
        resolve(result)
      }
      batch.add({ path, call, settle })
    })
  }

  async #sendAlone(path: string, call: Call): Promise<Success> {
    const started = now()
    const response = await this.#http.send(call)
    this.#pauses.recordSingle()
    if (this.#lanes.get(path) === "slow" && now() - started < SLOW) this.#lanes.delete(path)
    return response
  }

  readonly #flush = (): void => {
    for (const [lane, batch] of this.#open) {
      this.#open.delete(lane)
      void this.#sendBatch(batch, lane)
    }
  }

  async #sendBatch(batch: Batch, lane: Lane): Promise<void> {
    try {
      if (batch.size > 1) await batch.send(this.#http)
    } catch (error) {
      // Single requests report an error of the token function.
      if (!batch.hasResults && lane === "normal" && batch.target) {
        if (batch.wasSlow) this.#pauses.recordFailure("slow", `no result within ${SLOW} s`)
        else this.#pauses.recordFailure(failureOf(error), error)
      }
    }
    if (batch.hasResults) this.#pauses.recordResults()
    batch.close()
  }
}
