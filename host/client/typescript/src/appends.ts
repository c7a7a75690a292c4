// Stores a client's appends to each stream in the order of their calls, with one request in flight.

import { REQUEST_BYTES } from "./backlog.js"
import { Epochs } from "./epochs.js"
import { hasCode, HeadwaterError, outcomeUnknown } from "./errors.js"
import type { Sender } from "./http.js"
import { canonicalPath } from "./names.js"
import { append, producerHeaders, type Encoded } from "./protocol.js"
import { isTemporary } from "./retry.js"
import { ISOLATES_REQUESTS } from "./runtime.js"
import { startTimer } from "./time.js"

/** A call fails unsent after waiting through this many outages. Otherwise each request of a queue would take one. */
const MOST_OUTAGES = 2

interface Call {
  message: Encoded
  resolve: () => void
  reject: (error: unknown) => void
}

/** The calls that share a request. */
interface Group {
  path: string
  calls: Call[]
  bytes: number
}

/** The unfinished steps of one stream. A step is a group, a stop or a delete. Its promise never rejects. */
interface Queue {
  key: string
  steps: number
  lastGroup?: Promise<unknown>
  allSteps?: Promise<unknown>
  /** The last step, if further calls can join it. */
  open?: Group
  /** The number of requests that have run out of retries, and the error of the last request if it is one of them. */
  outages: number
  outage?: HeadwaterError
}

export class Appends {
  readonly #sender: Sender
  readonly #shares: boolean
  readonly #longestRequest: number
  readonly #queues = new Map<string, Queue>()
  readonly #epochs = new Epochs()

  constructor(sender: Sender, shares: boolean, longestRequest: number) {
    this.#sender = sender
    this.#shares = shares && !ISOLATES_REQUESTS
    this.#longestRequest = longestRequest
  }

  add(path: string, message: Encoded): Promise<void> {
    const queue = this.#queueOf(path)
    return new Promise((resolve, reject) => {
      const call = { message, resolve, reject }
      const { open } = queue
      if (open?.path === path && open.bytes + message.bytes <= REQUEST_BYTES) {
        open.calls.push(call)
        open.bytes += message.bytes
        return
      }

      const group = { path, calls: [call], bytes: message.bytes }
      const { outages } = queue
      queue.open = this.#shares ? group : undefined
      queue.lastGroup = this.#run(queue, queue.allSteps, () => this.#sendGroup(queue, group, outages))
      queue.allSteps = queue.lastGroup
    })
  }

  /** Resolves when the appends that have been called so far have ended. Undefined if there are none. */
  earlier(path: string): Promise<unknown> | undefined {
    const queue = this.#queues.get(canonicalPath(path))
    return queue?.lastGroup && this.#waitFor(queue.lastGroup, queue.steps)
  }

  /** Runs a stop or a delete after the earlier appends, and before the later ones. */
  between<T>(path: string, action: () => Promise<T>): Promise<T> {
    const queue = this.#queueOf(path)
    queue.open = undefined
    const result = this.#run(queue, queue.lastGroup, action)
    queue.allSteps = Promise.allSettled([queue.allSteps, result]).then(() => undefined)
    return result
  }

  #queueOf(path: string): Queue {
    const key = canonicalPath(path)
    const queue = this.#queues.get(key) ?? { key, steps: 0, outages: 0 }
    this.#queues.set(key, queue)
    return queue
  }

  async #run<T>(queue: Queue, previous: Promise<unknown> | undefined, step: () => Promise<T>): Promise<T> {
    const ahead = queue.steps
    queue.steps += 1
    try {
      if (previous) await this.#waitFor(previous, ahead)
      return await step()
    } finally {
      queue.steps -= 1
      if (queue.steps === 0) this.#queues.delete(queue.key)
    }
  }

  #waitFor(previous: Promise<unknown>, steps: number): Promise<unknown> {
    if (!ISOLATES_REQUESTS) return previous
    // These runtimes drop the I/O and the timers of a request that has ended, so its step may never end.
    return new Promise<void>((resolve) => {
      const timer = startTimer(steps * this.#longestRequest, resolve)
      void previous.then(() => {
        clearTimeout(timer)
        resolve()
      })
    })
  }

  async #sendGroup(queue: Queue, group: Group, earlierOutages: number): Promise<void> {
    if (queue.open === group) queue.open = undefined
    const { path, calls } = group
    if (queue.outage && queue.outages - earlierOutages >= MOST_OUTAGES) {
      for (const call of calls) call.reject(queue.outage)
      return
    }

    queue.outage = undefined
    try {
      await this.#send(path, calls)
    } catch (error) {
      for (const call of calls) call.reject(error)
      if (error instanceof HeadwaterError && isTemporary(error)) {
        queue.outages += 1
        queue.outage = error
        queue.open = undefined
      }
    }
  }

  /** Throws an error that concerns all calls that it has not settled. */
  async #send(path: string, calls: Call[]): Promise<void> {
    const producer = this.#epochs.next()
    // Every stream accepts the sequence number 0 in a new epoch, and then refuses an earlier request that arrives late.
    const headers = producerHeaders(producer, 0)
    const messages = calls.map(({ message }) => message)
    const outcome = { isUnknown: false }
    const onUnknownOutcome = () => (outcome.isUnknown = true)
    try {
      await append(this.#sender, path, messages, { headers, isAwaited: true, onUnknownOutcome })
      for (const call of calls) call.resolve()
    } catch (error) {
      if (hasCode(error, "producer-fenced")) this.#epochs.abandon(producer.id)
      // The parts of a split, or the caller's next attempt, would have new epochs and could be stored a second time.
      if (outcome.isUnknown && deniesStorage(error)) {
        throw outcomeUnknown(error, "Read the stream before you append the message again")
      }
      if (!mayConcernOneMessage(error)) throw error
      if (calls.length === 1) return calls[0]?.reject(error)

      const middle = Math.ceil(calls.length / 2)
      await this.#send(path, calls.slice(0, middle))
      await this.#send(path, calls.slice(middle))
    }
  }
}

/** Whether a caller would conclude that nothing was stored. A stream that is gone holds no duplicate. */
function deniesStorage(error: unknown): error is HeadwaterError {
  if (!(error instanceof HeadwaterError) || isTemporary(error)) return false
  return error.status !== undefined && error.status >= 400 && !hasCode(error, "not-found", "deleted")
}

/** A proxy or a policy may limit the size too, and a firewall may object to the content. */
function mayConcernOneMessage(error: unknown): boolean {
  const isTooLarge = error instanceof HeadwaterError && error.status === 413
  return isTooLarge || hasCode(error, "invalid-body", "http-400", "http-403")
}
