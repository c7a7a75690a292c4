// JSON streams on a cluster. Every operation retries until it succeeds or a node rejects it.

import {
  BackoffDefaults,
  createFetchWithBackoff,
  createFetchWithConsumedBody,
  DurableStream,
  IdempotentProducer,
} from "@durable-streams/client"

/** Longer than a long-poll. A machine that loses power does not close its connections. */
const TIMEOUT = 40_000
const backoffOptions = { ...BackoffDefaults, maxDelay: 2000 }
/** Reads the whole body, so that a response that breaks off is retried too. */
const fetchWhole = createFetchWithConsumedBody(fetch)

export class Cluster {
  private current = 0

  /** `nodes` are origins, such as `http://127.0.0.1:4437`. */
  constructor(
    private readonly nodes: string[],
    private readonly onRetry: () => void,
  ) {}

  /** Succeeds if the stream already exists. */
  async create(path: string, signal?: AbortSignal) {
    await this.stream(path, signal).create()
  }

  /** Tells readers that nothing will follow. */
  async close(path: string) {
    await this.stream(path).close()
  }

  /** Reads the last `count` items, or those before an offset. `start` and `end` are the offsets around them. */
  async last(path: string, count: number, before?: string) {
    const response = await this.stream(path).stream({ live: false, params: { tail: String(count), before } })
    const items = await response.json()
    return { items, start: response.headers.get("Stream-Offset") ?? undefined, end: response.offset }
  }

  /** Yields each item after `offset` once, and waits for more until the stream is closed. */
  async *follow(path: string, offset = "-1") {
    const response = await this.stream(path).stream({ offset, live: "long-poll" })
    yield* response.jsonStream()
  }

  /** Returns a function that appends an item exactly once: the node recognises a retry by its sequence number. */
  writer(path: string) {
    let failure: Error | undefined
    const producer = new IdempotentProducer(this.stream(path), crypto.randomUUID(), {
      fetch: createFetchWithBackoff(this.fetch, backoffOptions),
      maxInFlight: 1,
      onError: (error) => (failure = error),
    })
    return async (item: unknown) => {
      if (!failure) producer.append(JSON.stringify(item))
      await producer.flush()
      if (failure) throw failure
    }
  }

  private stream(path: string, signal?: AbortSignal) {
    const url = this.nodes[0] + path
    return new DurableStream({ url, contentType: "application/json", fetch: this.fetch, backoffOptions, signal })
  }

  /** The client knows one URL, so this moves on to the next node after a failure. A load balancer would do too. */
  private readonly fetch: typeof fetch = async (input, init) => {
    const index = this.current
    const { pathname, search } = new URL(input instanceof Request ? input.url : input)
    const signal = AbortSignal.any([AbortSignal.timeout(TIMEOUT), ...(init?.signal ? [init.signal] : [])])
    try {
      const response = await fetchWhole(this.nodes[index] + pathname + search, { ...init, signal })
      if (response.status >= 500) this.onRetry()
      return response
    } catch (error) {
      if (!init?.signal?.aborted) {
        this.current = (index + 1) % this.nodes.length
        this.onRetry()
      }
      throw error
    }
  }
}
