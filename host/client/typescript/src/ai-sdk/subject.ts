// Relates turns to messages: what a request asks, whether it was asked before, and whether a page lacks the answer.

import type { Message, Opening, Part, Subject, Turn } from "./route.js"

/** A page may or may not show a step that is still empty, so the starts of steps do not count. */
function contentOf(message: Message | undefined): Part[] {
  const parts = Array.isArray(message?.parts) ? message.parts : []
  return parts.map((part) => Object(part) as Part).filter(({ type }) => type !== "step-start")
}

/** Leaves out the results of tools and approvals, so that the first tab to respond to a call decides. */
function digestOf(message: Message | undefined): number {
  const content = contentOf(message).map(({ toolCallId, state, text, url, data }) =>
    toolCallId ? [toolCallId, String(state).startsWith("output") || state] : [text, url, data],
  )
  // FNV-1a, because `crypto.subtle` is missing on pages without HTTPS.
  let digest = 0x811c9dc5
  for (const byte of new TextEncoder().encode(JSON.stringify(content))) digest = Math.imul(digest ^ byte, 0x01000193)
  return digest
}

export function findLast(messages: readonly Message[], id: unknown): Message | undefined {
  return messages.filter((message) => message.id === id).at(-1)
}

function lastQuestion(messages: readonly Message[]): Message | undefined {
  return messages.filter(({ role }) => role !== "assistant").at(-1)
}

export function subjectOf(messages: Message[], trigger: unknown, messageId: unknown): Subject {
  const regenerate = trigger === "regenerate-message"
  // An approval can continue a message that is not the last.
  const target = (regenerate ? undefined : findLast(messages, messageId)) ?? messages.at(-1)
  const isContinued = target?.role === "assistant" && !regenerate
  return {
    question: target && lastQuestion(messages.slice(0, messages.indexOf(target) + 1))?.id,
    after: messages.at(-2)?.id,
    continues: isContinued ? { id: target.id, parts: contentOf(target).length } : undefined,
    count: messages.length,
    digest: digestOf(target),
    regenerate,
  }
}

/** Returns the turn that has asked the same, unless an edit or a regenerate has replaced it. */
export function findSame(turns: Turn[], subject: Subject): Turn | undefined {
  if (subject.regenerate || !(subject.question || subject.continues)) return undefined
  for (const turn of turns.filter(({ question }) => question === subject.question).reverse()) {
    if (turn.digest === subject.digest) return turn
    if (!turn.continues) break
  }
  return undefined
}

/** Whether the turn belongs to the last question of these messages. */
export function answersLast(turn: Turn, messages: readonly Message[]): boolean {
  const question = lastQuestion(messages)
  if (question?.id === turn.question) return true
  // An application may save the question under an id of its own.
  return question === messages.at(-1) && question?.id !== turn.after && digestOf(question) === turn.digest
}

/** Whether a page that has loaded these messages needs the turn's reply. */
export function lacksReply(messages: readonly Message[], turn: Turn, ended: boolean | undefined): boolean {
  // An application may save the question only together with its answer.
  if (!answersLast(turn, messages)) return !ended && (Boolean(turn.continues) || !findLast(messages, turn.question))
  const last = messages.at(-1)
  if (!ended || last?.role !== "assistant") return true
  return turn.continues !== undefined && contentOf(last).length <= turn.continues.parts
}

/** Returns the id under which the page has an answer for the turn. It need not be the id in the reply. */
export function savedAnswer(messages: readonly Message[], turn: Turn): string | undefined {
  const last = messages.at(-1)
  return last?.role === "assistant" && answersLast(turn, messages) ? last.id : undefined
}

/** Replaces the end of a page's messages with those that another page has sent. */
export function withOpening(messages: Message[], { after, messages: sent }: Opening): Message[] {
  if (after === undefined) return sent
  const kept = []
  for (const message of messages) {
    // Without `generateMessageId`, the SDK saves all answers with an empty id.
    if (message.id && findLast(sent, message.id)) break
    kept.push(message)
    if (message.id && message.id === after) break
  }
  return [...kept, ...sent]
}
