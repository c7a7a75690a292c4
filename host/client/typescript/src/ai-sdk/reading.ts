// Reads a chat's streams in a page.

import { HeadwaterError } from "../errors.js"
import type { Reason } from "../protocol.js"
import { readUrl } from "../reader.js"
import { abortError } from "../signals.js"
import { abortable } from "../time.js"
import type { Backend, ChatCall } from "./backend.js"
import type { Part, ReplyLink } from "./route.js"
import { childOf, listen } from "./signals.js"

/** Undefined in a worker, on a server and in React Native. */
function page(): Document | undefined {
  return globalThis.document
}

export function isHidden(): boolean {
  return page()?.visibilityState === "hidden"
}

/** Calls the listener whenever the page is hidden or shown, until the signal is aborted. */
export function onVisibilityChange(listener: () => void, until: AbortSignal): void {
  listen(page(), "visibilitychange", listener, until)
}

/** Yields the messages that arrive together. With `pauses`, it has no connection while the page is hidden. */
export async function* readBatches<T>(
  backend: Backend,
  call: ChatCall,
  query: Record<string, string>,
  { url, offset }: { url: string; offset?: string },
  pauses: boolean,
): AsyncGenerator<T[], Reason | undefined> {
  const unused = [url]
  const sign = async () => (url = unused.pop() ?? (await backend.ask("GET", call, query))?.url ?? url)
  for (;;) {
    const connection = childOf(call.abortSignal)
    const { signal } = connection
    if (pauses) onVisibilityChange(() => connection.abort(), signal)
    try {
      if (pauses && isHidden()) await abortable(new Promise(() => undefined), signal)
      const reader = readUrl<T>(sign, { ...backend.options, offset, signal })
      const batch: T[] = []
      for await (const message of reader) {
        batch.push(message)
        // Within a batch, the offset ends with a count.
        if (reader.offset.includes(",")) continue
        offset = reader.offset
        yield batch.splice(0)
      }
      return reader.reason
    } catch (error) {
      if (!signal.aborted || call.abortSignal?.aborted) throw error
      unused[0] = url
    } finally {
      connection.abort()
    }
  }
}

/** Yields the chunks of a reply, and throws unless it was completed. */
export async function* readReply(
  backend: Backend,
  call: ChatCall,
  link: ReplyLink,
  pauses = false,
): AsyncGenerator<Part, void> {
  const batches = readBatches<Part>(backend, call, { reply: link.reply }, link, pauses)
  let next = await batches.next()
  for (; !next.done; next = await batches.next()) yield* mergeDeltas(next.value)
  const reason = String(next.value)
  // The SDK then reports `isAbort` instead of an error, and sends no automatic follow-up.
  if (reason === "stopped") throw abortError("The reply was stopped.")
  if (reason !== "completed") throw new HeadwaterError(reason, `The reply ended early: ${reason}.`)
}

/** The SDK renders once for each chunk. */
function mergeDeltas(chunks: Part[]): Part[] {
  const merged: Part[] = []
  const growing = new Map<string, Part>()
  for (const chunk of chunks) {
    const field = chunk.toolCallId ? "inputTextDelta" : "delta"
    const delta = chunk[field]
    const key = `${chunk.type} ${String(chunk.toolCallId ?? chunk.id)}`
    const first = growing.get(key)
    if (typeof delta !== "string") {
      // A later part may have the same id.
      if (!chunk.transient) growing.clear()
      merged.push(chunk)
    } else if (first) {
      Object.assign(first, chunk, { [field]: (first[field] as string) + delta })
    } else {
      growing.set(key, chunk)
      merged.push(chunk)
    }
  }
  return merged
}
