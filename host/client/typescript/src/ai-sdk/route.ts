// What the transport and the handler exchange. The handler is one route:
//
//   POST                          with the AI SDK's usual body, starts a turn or finds its reply
//   POST   ?id=CHAT&subject=JSON  the same, with a body that the application has prepared
//   GET    ?id=CHAT[&reply=ID]    signs a URL for that reply or the current one, or responds 204 if there is none
//   GET    ?id=CHAT&follow=1      signs a URL for the record of turns
//   DELETE ?id=CHAT[&reply=ID]    stops all running replies, and that one even if it is not in the record

import type { Reason } from "../protocol.js"

/** What a turn answers or continues. It has no text. */
export interface Subject {
  /** The id of the question. */
  question?: string
  /** The id of the message before the last one. */
  after?: string
  /** The assistant's message that the reply extends, and the number of parts that it had. */
  continues?: { id: string; parts: number }
  /** The number of messages that the page has. */
  count: number
  /** Equal for two requests that ask the same. */
  digest: number
  regenerate?: boolean
}

/** An entry of the record. */
export interface Turn extends Subject {
  /** An entry with only the number 0 is no turn, but confirms the first. */
  number: number
  reply: string
  /** The earlier replies that were running when this turn was admitted. */
  running: string[]
  /** The reply may not have existed when this entry was stored. */
  unconfirmed?: boolean
  /** Set in a second entry of the turn, if its reply was closed before it could store this chunk. */
  opening?: Opening
}

export const OPENING = "headwater-opening"

/** The first chunk of a reply whose readers may lack the messages before it. The SDK ignores unknown chunks. */
export interface Opening {
  type: typeof OPENING
  /** The last messages of the request. */
  messages: Message[]
  /** The id of the message before these. */
  after?: string
}

export interface ReplyLink {
  reply: string
  url: string
  /** Absent for a reply that is not in the record, such as one of release 0.1.4. */
  turn?: Turn
  /** In response to GET. Pages of release 0.1.4 know only `ended`. */
  ended?: boolean
  reason?: Reason
  /** In response to POST, if another request has started the turn. */
  repeated?: boolean
}

export interface RecordLink {
  url: string
  /** Where the recent turns begin. */
  offset: string
  /** The number of the turn that a reload resumes, or 0. */
  current: number
}

/** The fields of the SDK's `UIMessageChunk` that the handler uses. */
export interface Chunk {
  type: string
  messageId?: string
  errorText?: string
}

/** The fields of the SDK's `UIMessage` that the adapter uses. */
export interface Message {
  id: string
  role?: string
  metadata?: unknown
  parts?: Part[]
}

/** A part of a message, or a chunk that builds one. */
export interface Part {
  type: string
  id?: string
  toolCallId?: string
  state?: string
  approval?: { id: string; approved?: boolean; reason?: string }
  [field: string]: unknown
}
