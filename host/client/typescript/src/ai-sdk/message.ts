// Makes the chunks of a reply build one message. The SDK begins another at each `start` that changes the id, and an
// application may write sources or data before the model's `start`, or merge the streams of several models.

import { startTimer } from "../time.js"
import type { Chunk } from "./route.js"

/** Seconds for which the first chunks wait for a `start`, whose id the application may save. */
const START_WAIT = 0.1
const MOST_WAITING = 1000

type Next = Promise<IteratorResult<Chunk, void>>

/** Puts a `start` before the first content, and gives every `start` the same id. */
export async function* asOneMessage(source: AsyncIterable<Chunk>, defaultId: string): AsyncGenerator<Chunk, void> {
  const chunks = iterate(source)
  const ahead: Next[] = []
  let isStarted = false
  let messageId = defaultId
  try {
    for (;;) {
      const next = await (ahead.shift() ?? chunks.next())
      if (next.done) return
      const chunk = next.value

      if (!isStarted && createsMessage(chunk)) {
        const start = chunk.type === "start" ? chunk : await findStart(chunks, ahead)
        isStarted = true
        messageId = start?.messageId ?? defaultId
        if (start !== chunk) yield { type: "start", messageId }
      }
      yield chunk.type === "start" ? { ...chunk, messageId } : chunk
    }
  } finally {
    await chunks.return()
  }
}

/** A source in JavaScript may also be an array or a plain generator. */
async function* iterate(source: AsyncIterable<Chunk>): AsyncGenerator<Chunk, void> {
  for await (const chunk of source) yield chunk
}

export function createsMessage({ type, transient }: { type: string; transient?: unknown }): boolean {
  return !transient && !["error", "abort", "finish"].includes(type)
}

/** Reads ahead for a short time. What it reads, including an error or the end, stays in `ahead`. */
async function findStart(chunks: AsyncGenerator<Chunk, void>, ahead: Next[]): Promise<Chunk | undefined> {
  let timer: number | undefined
  const timeout = new Promise<void>((resolve) => (timer = startTimer(START_WAIT, resolve)))
  try {
    while (ahead.length < MOST_WAITING) {
      const pending = chunks.next()
      ahead.push(pending)
      const next = await Promise.race([pending.catch(() => undefined), timeout])
      if (!next || next.done) break
      if (next.value.type === "start") return next.value
    }
    return undefined
  } finally {
    clearTimeout(timer)
  }
}
