// Loads messages of a stream, and extends them in either direction.

import { request, toApiError } from "../api/client"
import type { TailPage } from "../api/types"
import { decode, isCut, unit, type Message } from "./message"

const PAGE_SIZE = 100
/** The largest page of the API. */
const MAX_PAGE_SIZE = 200
const MAX_LOADED = 1000
const LINE_FEED = 0x0a

/** Where to begin. Without either, the range has the newest messages. */
export interface Start {
  offset?: string
  since?: string
}

/** Messages in order. They are consecutive, except after one with a `gap`. */
export interface Range {
  contentType: string
  messages: Message[]
  start: string
  next: string
  hasEarlier: boolean
  hasLater: boolean
  /** Whether the stream is closed and ends at `next`. */
  isClosed: boolean
  /** Whether the range begins later than requested, because of a trim. */
  skipped: boolean
}

type Selection = Start & { before?: string; whole?: boolean }

async function page(stream: string, selection: Selection, limit: number, signal: AbortSignal): Promise<Range> {
  const response = await request<TailPage>("POST", "tail", { stream, limit, ...selection }, signal)
  const { start_offset, has_earlier, has_later, messages } = response.page
  return {
    contentType: response.content_type,
    messages: messages.map((message) => decode(message, response.content_type)),
    start: start_offset,
    next: response.next_offset,
    hasEarlier: has_earlier,
    hasLater: has_later,
    isClosed: response.closed,
    skipped: response.skipped && selection.offset !== undefined && selection.offset !== "-1",
  }
}

/** The node scans all of each message to find its start, so it may have time for only a few large ones. */
async function lastPage(stream: string, before: string | undefined, signal: AbortSignal): Promise<Range> {
  // The first timeout may only mean that the node was busy.
  for (const limit of [PAGE_SIZE, PAGE_SIZE, 10]) {
    try {
      return await page(stream, { before }, limit, signal)
    } catch (error) {
      if (!/too large for one page|timed out/.test(toApiError(error).message)) throw error
    }
  }
  return page(stream, { before }, 1, signal)
}

export const isNewest = ({ offset, since }: Start) => offset === undefined && since === undefined

export function load(stream: string, start: Start, signal: AbortSignal): Promise<Range> {
  return isNewest(start) ? lastPage(stream, undefined, signal) : page(stream, start, PAGE_SIZE, signal)
}

export async function loadEarlier(stream: string, range: Range, signal: AbortSignal): Promise<Range> {
  const { messages: added, start, hasEarlier } = await lastPage(stream, range.start, signal)
  const messages = [...added, ...range.messages]
  return keepFirst(MAX_LOADED, { ...range, messages, start: added.length > 0 ? start : range.start, hasEarlier })
}

function keepFirst(count: number, range: Range): Range {
  const [last, dropped] = range.messages.slice(count - 1)
  if (!last || !dropped) return range
  const messages = endWithGap(range.messages.slice(0, count), undefined)
  return { ...range, messages, next: last.gap ?? dropped.offset, hasLater: true, isClosed: false }
}

function endWithGap(messages: Message[], gap: string | undefined): Message[] {
  const last = messages.at(-1)
  return last ? messages.with(-1, { ...last, gap }) : messages
}

export async function loadLater(stream: string, range: Range, signal: AbortSignal, limit = PAGE_SIZE): Promise<Range> {
  // An empty response renews no TTL, so the last row is read again only if something follows it.
  let [kept, added] = [range.messages, await page(stream, { offset: range.next }, limit, signal)]
  const last = kept.at(-1)
  if (last && added.messages.length > 0 && mayContinue(last, range.contentType)) {
    const again = await page(stream, { offset: last.offset }, limit, signal)
    // A line that fills a whole page has to continue in another row.
    if (again.next > range.next) [kept, added] = [kept.slice(0, -1), again]
  }
  return added.skipped ? added : extend({ ...range, messages: kept }, added)
}

function extend(range: Range, added: Range): Range {
  const kept = range.messages
  if (kept.length === 0) return { ...added, skipped: range.skipped }
  const messages = added.messages.length > 0 ? [...kept, ...added.messages].slice(-MAX_LOADED) : kept
  const start = messages[0]?.offset ?? range.start
  const keepsStart = start === kept[0]?.offset
  return {
    ...added,
    messages,
    start,
    hasEarlier: range.hasEarlier || !keepsStart,
    skipped: range.skipped && keepsStart,
  }
}

/** The end of a line that is cut is unknown. */
function mayContinue(message: Message, contentType: string): boolean {
  return unit(contentType) !== "message" && (isCut(message) || message.bytes.at(-1) !== LINE_FEED)
}

/** Adds the new messages, and leaves a gap before the newest if there are too many. */
export async function follow(stream: string, range: Range, signal: AbortSignal): Promise<Range> {
  const extended = await loadLater(stream, range, signal, MAX_PAGE_SIZE)
  if (!extended.hasLater) return extended
  const newest = await lastPage(stream, undefined, signal)
  // Offsets sort as strings.
  if (newest.start <= extended.next || newest.messages.length === 0) {
    return loadLater(stream, extended, signal, MAX_PAGE_SIZE)
  }
  return extend({ ...extended, messages: endWithGap(extended.messages, extended.next) }, newest)
}

/** Replaces the messages after a gap with the first that it skipped. */
export function loadGap(stream: string, range: Range, gap: string, signal: AbortSignal): Promise<Range> {
  const before = range.messages.findIndex((message) => message.gap === gap) + 1
  return loadLater(stream, keepFirst(before, range), signal)
}

/** Loads up to 1 MiB of a message that is cut. */
export async function loadWhole(stream: string, { offset }: Message, signal: AbortSignal): Promise<Message> {
  const [message] = (await page(stream, { offset, whole: true }, 1, signal)).messages
  if (message?.offset !== offset) throw new Error("cannot load the whole message: it has been trimmed")
  return message
}
