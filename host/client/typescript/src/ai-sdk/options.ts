// What an application gives the handler, and gets from it.

import type { Headwater } from "../client.js"
import type { StreamOptions } from "../protocol.js"
import type { Chunk } from "./route.js"

export interface ChatTurn<Message> {
  chatId: string
  /** Greater than the number of each earlier turn of the chat. It needs a 64-bit column. */
  turn: number
  /** The body's `messages`, or its one `message`. Check them with the SDK's `validateUIMessages`. */
  messages: Message[]
  /** The whole body of the request, with any fields that the page added. */
  body: Record<string, unknown>
  /** Its body has been read. */
  request: Request
  /** The name of the reply's stream. */
  name: string
  /** Aborted by a stop. Pass it to the model as `abortSignal`. */
  signal: AbortSignal
}

export interface ChatHandlerOptions<Message> extends Pick<StreamOptions, "closeAfter" | "ttl"> {
  streams: Headwater
  /** Called for every request. Returns the prefix of this chat's streams, or undefined to refuse with 403. */
  authorize: (request: Request, chatId: string) => string | undefined | Promise<string | undefined>
  /** Returns the SDK's UI message chunks, such as those of `toUIMessageStream()`. */
  reply: (turn: ChatTurn<Message>) => AsyncIterable<Chunk> | PromiseLike<AsyncIterable<Chunk>>
  /** Whether a new turn stops the chat's running replies. Default: false. */
  stopPrevious?: boolean
  /** Lets pages follow their chat. Each accepted turn then stores the last messages of its request. Default: false. */
  follow?: boolean
  /** Returns the text that pages show for an error that `reply` has thrown. By default they get no details. */
  errorText?: (error: unknown) => string | undefined
  /** Keeps a serverless function alive until the reply has ended, such as `after` of Next.js. */
  waitUntil?: (reply: Promise<unknown>) => void
  /** Gets the error of a reply that fails after the response was sent. Default: `console.error`. */
  onError?: (error: unknown) => void
  /** Seconds for which a signed URL is valid. Default: 300. */
  expiresIn?: number
}
