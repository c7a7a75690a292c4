// Uses the public items that `headwater-client` 0.1.6 added. Type-checked, never run.

import { Headwater } from "headwater-client"
import { deleteChat, followChat, HeadwaterChatTransport } from "headwater-client/ai-sdk"
import type { AssignableChat } from "headwater-client/ai-sdk"

declare function any<T>(): T
declare function is<T>(value: T): T

type Message = { id: string; text: string }

is<Promise<void>>(deleteChat(new Headwater({ url: "url" }), "/chat/"))

const transport = new HeadwaterChatTransport<Message>()
const resumeStream = any<(options: { metadata: unknown }) => Promise<void>>()
const instance = { id: "id", messages: any<Message[]>(), resumeStream }
const refs = { id: any<{ readonly value: string }>(), messages: any<{ value: Message[] }>(), resumeStream }
is<AssignableChat<Message>[]>([instance, refs])
is<(() => void)[]>([
  followChat(transport, instance),
  followChat(transport, refs),
  followChat<Message>(transport, any<AssignableChat<Message>>()),
])
