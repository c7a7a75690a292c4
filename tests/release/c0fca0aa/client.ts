// Uses the public items that `headwater-client` 0.1.5 added. Type-checked, never run.

import { Headwater } from "headwater-client"
import type { HeadwaterOptions } from "headwater-client"
import { createChatHandler, followChat, HeadwaterChatTransport } from "headwater-client/ai-sdk"
import type { ChatHandlerOptions, ChatTransportOptions, ChatTurn, FollowedChat } from "headwater-client/ai-sdk"

declare function any<T>(): T
declare function is<T>(value: T): T

type Message = { id: string; text: string }
type Prepared = { api?: string; headers?: HeadersInit; credentials?: RequestCredentials; body: object }
type Unprepared = {
  id: string
  messages: Message[]
  trigger: "submit-message" | "regenerate-message"
  messageId: string | undefined
  requestMetadata: unknown
  api: string
  headers: Record<string, string>
  credentials: RequestCredentials | undefined
  body: Record<string, unknown>
}

const streams = new Headwater(is<HeadwaterOptions>({ url: "url", batchDelay: any<number | null>() }))

const handlerOptions = is<ChatHandlerOptions<Message>>({
  streams,
  authorize: () => "/chat/",
  reply: any<() => AsyncIterable<{ type: string }>>(),
  stopPrevious: any<boolean>(),
  follow: any<boolean>(),
  errorText: any<(error: unknown) => string | undefined>(),
})
createChatHandler(handlerOptions)
is<number>(any<ChatTurn<Message>>().turn)

const transportOptions = is<ChatTransportOptions<Message>>({
  body: any<object | (() => object | PromiseLike<object>)>(),
  prepareSendMessagesRequest: any<(request: Unprepared) => Prepared | PromiseLike<Prepared>>(),
  initialTurn: any<number | string | bigint>(),
})
const transport = is<HeadwaterChatTransport<Message>>(new HeadwaterChatTransport<Message>(transportOptions))
is<Promise<ReadableStream | null>>(transport.reconnectToStream({ chatId: "id", metadata: any<unknown>() }))

const chat = is<FollowedChat<Message>>({
  id: "id",
  setMessages: any<(update: (messages: Message[]) => Message[]) => void>(),
  resumeStream: any<(options: { metadata: unknown }) => Promise<void>>(),
})
is<(() => void)[]>([followChat(transport, chat), followChat<Message>(new HeadwaterChatTransport(), chat)])
