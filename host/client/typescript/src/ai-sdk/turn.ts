// Runs one turn on the backend: creates its reply, has the record admit it, and only then calls the application.

import { hasCode } from "../errors.js"
import { abortError } from "../signals.js"
import { startTimer } from "../time.js"
import { asOneMessage } from "./message.js"
import type { ChatHandlerOptions, ChatTurn } from "./options.js"
import type { TurnRecord } from "./record.js"
import { OPENING, type Chunk, type Message, type Opening, type Subject, type Turn } from "./route.js"
import { findLast } from "./subject.js"

/** Earlier messages fill an opening up to this many characters. They correct a page whose history has diverged. */
const OPENING_SIZE = 16_000
/** Seconds for which `waitUntil` lets a stopped source save its message. A source may ignore the stop. */
const CLEANUP = 5

export interface TurnRequest<M> extends Pick<ChatTurn<M>, "chatId" | "request" | "body" | "messages"> {
  subject: Subject
  reply: string
}

/** Returns once the turn is admitted. It has another reply if another request has asked the same. */
export async function startTurn<M>(
  options: ChatHandlerOptions<M>,
  record: TurnRecord,
  recordIsRead: Promise<unknown>,
  { subject, reply, ...fields }: TurnRequest<M>,
): Promise<Turn> {
  const { streams, closeAfter, ttl, follow, onError = console.error } = options
  const name = record.prefix + reply
  // A copy, because the application may add to the messages what no page should see.
  const opening = structuredClone(openingOf(fields.messages as Message[], subject, follow))
  let announced: Promise<void> | undefined
  let hasThrown = false
  let finish: () => void
  const finished = new Promise<void>((resolve) => (finish = resolve))

  /** `deleteChat` stops a reply and deletes it at once, so the writer may notice only the latter. */
  function isDeletion(error: unknown): boolean {
    return !hasThrown && hasCode(error, "not-found", "deleted")
  }

  async function announce(turn: Turn): Promise<void> {
    const ending = await writing.catch(() => undefined)
    if (follow && opening && ending?.reason === "stopped") await record.announce(turn, opening)
  }

  async function* answer(turn: Turn, signal: AbortSignal): AsyncIterable<Chunk> {
    if (options.stopPrevious) await record.stop(turn.running)
    const chunks = await options.reply({ ...fields, turn: turn.number, name, signal })
    // With a stored id, a replay replaces the message instead of adding a second one.
    for await (const chunk of asOneMessage(chunks, subject.continues?.id ?? reply)) {
      // The first chunk shows that the application has accepted the turn.
      if (!announced && chunk.type !== "error") {
        announced = announce(turn).catch(onError)
        if (opening) yield opening
      }
      yield chunk
    }
  }

  async function* source(ended: AbortSignal): AsyncIterable<Chunk> {
    const model = new AbortController()
    const { signal } = model
    ended.addEventListener("abort", () => {
      model.abort(isDeletion(ended.reason) ? abortError("the reply was deleted") : ended.reason)
    })
    try {
      const turn = await admitted
      if (turn.reply === reply) yield* withFailure(answer(turn, signal), signal, options.errorText)
    } catch (error) {
      hasThrown = !signal.aborted
      throw error
    } finally {
      finish()
    }
  }

  async function settle(): Promise<void> {
    let isDeleted = false
    try {
      await writing
    } catch (error) {
      isDeleted = isDeletion(error)
      if (!isDeleted) onError(error)
    }
    if (!isDeleted) await record.confirm().catch(onError)

    const timer = startTimer(CLEANUP, finish)
    await finished
    clearTimeout(timer)
    await announced
  }

  const writing = streams.write(name, source, { closeAfter, ttl })
  // The caller gets the error of a failed admission, and `onError` any later one.
  writing.catch(() => undefined)
  const admitted = recordIsRead.then(() => record.admit(subject, reply, writing.created))
  const turn = await admitted.catch(async (error: unknown) => {
    await record.confirm().catch(onError)
    throw error
  })
  const settled = settle()
  options.waitUntil?.(settled)
  return turn
}

function openingOf(messages: Message[], subject: Subject, follow: boolean | undefined): Opening | undefined {
  const continued = subject.continues && findLast(messages, subject.continues.id)
  if (!follow) return continued && { type: OPENING, messages: [continued], after: subject.after }
  if (messages.length === 0) return undefined
  // The message before a question is always included, because the question may have cut it short.
  let first = Math.max(0, (continued ? messages.indexOf(continued) : messages.length - 1) - 1)
  let size = JSON.stringify(messages.slice(first)).length
  while (first > 0) {
    size += JSON.stringify(messages[first - 1]).length
    if (size > OPENING_SIZE) break
    first -= 1
  }
  // A page finds the place of the first message by its id.
  if (first > 0 && !messages[first]?.id) first -= 1
  // An empty id keeps a page's earlier messages, which the application may have left out of the request.
  const before = subject.count > messages.length ? "" : undefined
  const after = messages.length === 1 ? subject.after : (messages[first - 1]?.id ?? before)
  return { type: OPENING, messages: messages.slice(first), after }
}

/** Makes an error chunk fail the reply, and a thrown error yield the application's text. */
async function* withFailure(
  chunks: AsyncIterable<Chunk>,
  signal: AbortSignal,
  describe: ChatHandlerOptions<never>["errorText"],
): AsyncIterable<Chunk> {
  let failure: Error | undefined
  try {
    for await (const chunk of chunks) {
      yield chunk
      // The SDK does not throw the errors of a model.
      if (chunk.type === "error") failure ??= new Error(`the reply failed: ${String(chunk.errorText)}`)
    }
  } catch (error) {
    const errorText = signal.aborted ? undefined : describe?.(error)
    if (errorText) yield { type: "error", errorText }
    throw error
  }
  if (failure) throw failure
}
