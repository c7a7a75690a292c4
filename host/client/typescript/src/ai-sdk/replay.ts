// Rebuilds a message from chunks, because the SDK begins each resumed reply with an empty message.

import { createsMessage } from "./message.js"
import { OPENING, type Message, type Opening, type Part, type Turn } from "./route.js"
import { findLast } from "./subject.js"

export function asOpening(chunk: unknown): Opening | undefined {
  return (chunk as Part | undefined)?.type === OPENING ? (chunk as Opening) : undefined
}

export class Replayer {
  /** The calls that were replayed, with what chunks cannot express. */
  readonly #calls = new Map<string | undefined, Part>()

  /** Yields the whole message of a turn, under `id` if the page has one for it. */
  async *replay(
    chunks: AsyncIterable<Part>,
    turn: Turn | undefined,
    id: string | undefined,
    runsTools: boolean,
  ): AsyncGenerator<Part, void> {
    let isStarted = false
    for await (const chunk of chunks) {
      const opening = asOpening(chunk)
      // A backend of release 0.1.5 may have stored content before the `start`, or several with different ids.
      if (!isStarted && !opening && createsMessage(chunk)) {
        isStarted = true
        id ??= (chunk.messageId as string | undefined) ?? turn?.reply
        if (chunk.type !== "start") yield { type: "start", messageId: id }
      }

      if (opening) {
        const continued = turn?.continues && findLast(opening.messages, turn.continues.id)
        if (!continued) continue
        id ??= continued.id
        yield { type: "start", messageId: id, messageMetadata: continued.metadata }
        for (const part of continued.parts ?? []) yield* this.#chunksOf(part)
      } else if (chunk.type === "tool-input-available" && !runsTools) {
        yield* this.#chunksOfCall({ ...chunk, state: "input-available", callProviderMetadata: chunk.providerMetadata })
      } else {
        yield chunk.type === "start" ? { ...chunk, messageId: id } : chunk
      }
    }
  }

  /** Gives replayed calls their state and their approval. SDK 6 has no chunk for the response to an approval. */
  complete(messages: Message[]): Message[] {
    return messages.map((message) => {
      if (!message.parts?.some(({ toolCallId }) => this.#calls.has(toolCallId))) return message
      return { ...message, parts: message.parts.map((part) => this.#completePart(part)) }
    })
  }

  #completePart(part: Part): Part {
    const call = this.#calls.get(part.toolCallId)
    if (!call) return part
    const whole = { ...part }
    if (part.state === "input-streaming") whole.state = call.state
    if (part.rawInput === JSON.stringify(call.input)) whole.rawInput = call.rawInput
    if (call.approval && call.approval.id === part.approval?.id) whole.approval = { ...part.approval, ...call.approval }
    return whole
  }

  *#chunksOf(part: Part): Generator<Part> {
    const { type, id = OPENING } = part
    if (part.toolCallId) {
      yield* this.#chunksOfCall(part)
    } else if (type === "text" || type === "reasoning") {
      yield { type: `${type}-start`, id }
      yield { type: `${type}-delta`, id, delta: part.text }
      yield { ...part, type: `${type}-end`, id }
    } else {
      // Files, sources and data have the same form as their chunks.
      yield type === "step-start" ? { type: "start-step" } : { ...part }
    }
  }

  /** The input is a delta, because `tool-input-available` would make the page run the tool. */
  *#chunksOfCall(part: Part): Generator<Part> {
    const { type, toolCallId, state, approval } = part
    this.#calls.set(toolCallId, part)
    const call = { toolName: type.slice("tool-".length), dynamic: type === "dynamic-tool", ...part }
    const request = {
      ...approval,
      type: "tool-approval-request",
      toolCallId,
      approvalId: approval?.id,
      reason: undefined,
    }
    yield { ...call, type: "tool-input-start", inputEncoding: undefined, providerMetadata: part.callProviderMetadata }
    // The input changes the state, so that SDK 6 does not ask for an approval again.
    if (approval) yield request
    if (part.input !== undefined)
      yield { type: "tool-input-delta", toolCallId, inputTextDelta: JSON.stringify(part.input) }
    if (approval)
      yield approval.approved === undefined ? request : { ...request, ...approval, type: "tool-approval-response" }
    if (state?.startsWith("output"))
      yield { ...call, type: `tool-${state}`, providerMetadata: part.resultProviderMetadata }
  }
}
