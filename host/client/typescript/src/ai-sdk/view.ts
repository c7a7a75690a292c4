// A page's chat as the follower sees it, whichever framework holds its messages.

import { invalidArgument } from "../errors.js"
import type { Message } from "./route.js"

type Resume = (options: { metadata: unknown }) => Promise<void>

/** What React's `useChat` returns. */
export interface FollowedChat<M> {
  id: string
  setMessages: (update: (messages: M[]) => M[]) => void
  resumeStream: (options: { metadata: unknown }) => Promise<void>
}

/** An instance of the SDK's `Chat`, or the refs that Vue's `useChat` returns. */
export type AssignableChat<M> =
  | { id: string; messages: M[]; resumeStream: Resume }
  | { id: { readonly value: string }; messages: { value: M[] }; resumeStream: Resume }

export interface View {
  id: string
  get: () => Message[]
  set: (messages: Message[]) => void
  resume: Resume
}

export function viewOf(chat: FollowedChat<Message> | AssignableChat<Message>): View {
  const id: unknown = typeof chat.id === "object" ? chat.id.value : chat.id
  const access = accessOf(chat)
  if (typeof id !== "string" || typeof chat.resumeStream !== "function" || !access) {
    const problem = "it needs `id`, `resumeStream`, and `setMessages` or `messages`"
    throw invalidArgument(`cannot follow the chat: ${problem}. Pass the result of useChat, or a Chat`)
  }
  return { id, ...access, resume: (options) => chat.resumeStream(options) }
}

function accessOf(chat: FollowedChat<Message> | AssignableChat<Message>): Pick<View, "get" | "set"> | undefined {
  if ("setMessages" in chat && typeof chat.setMessages === "function") {
    return {
      // The `messages` of React's `useChat` are only those of one render.
      get() {
        let current: Message[] = []
        chat.setMessages((messages) => (current = messages))
        return current
      },
      set: (messages) => chat.setMessages(() => messages),
    }
  }

  const holder = chat as { messages: Message[] }
  if (Array.isArray(holder.messages) && isAssignable(holder)) {
    return { get: () => holder.messages, set: (messages) => (holder.messages = messages) }
  }

  const ref = Object(holder.messages) as { value: Message[] }
  if (Array.isArray(ref.value)) return { get: () => ref.value, set: (messages) => (ref.value = messages) }
  return undefined
}

/** A plain property is a copy, as in `{ id, messages, resumeStream }`. Assigning to it would change no page. */
function isAssignable(holder: object): boolean {
  return !Array.isArray(Object.getOwnPropertyDescriptor(holder, "messages")?.value)
}
