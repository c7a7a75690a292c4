// Decodes a message and formats it as text. Numbers are never converted, so they stay exact.

import type { StoredMessage } from "../api/types"

const HEX_WIDTH = 16
/** A string, which may be cut off, another value, or punctuation. */
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|[^\s"{}[\],:]+|[{}[\],:]/g

export type Format = "json" | "text" | "hex"

/** A JSON message, a line of text or a row of bytes. */
export interface Message {
  offset: string
  /** More than the length of `bytes` if the message is cut. */
  size: number
  bytes: Uint8Array
  /** The bytes as UTF-8, without the line feed that ends a line. */
  text: string
  /** The format that suits it best. */
  format: Format
  /** The offset after this message, if the messages from there to the next row are not loaded. */
  gap?: string
}

/** What the node divides a stream into. */
export function unit(contentType: string): "message" | "line" | "row" {
  if (/^application\/json\s*(;|$)/i.test(contentType)) return "message"
  return /^(text\/|application\/(x-ndjson|jsonl)\s*(;|$))/i.test(contentType) ? "line" : "row"
}

export const isCut = ({ size, bytes }: Message) => size > bytes.length

export function decode({ offset, size, data }: StoredMessage, contentType: string): Message {
  const binary = atob(data)
  const bytes = new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index))
  // Streaming drops a character that the cut has split.
  const decoded = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes, { stream: size > bytes.length })
  const text = decoded.replace(/\n$/, "")
  return { offset, size, bytes, text, format: detect(contentType, text) }
}

function detect(contentType: string, text: string): Format {
  if (unit(contentType) === "message" || isJsonContainer(text)) return "json"
  if (/^text\/|json|xml/i.test(contentType)) return "text"
  // Either end of a row may split a character.
  return /(?![\t\n\r])[\p{Cc}\uFFFD]/u.test(text.replace(/^\uFFFD{1,3}(?=.)|(?<=.)\uFFFD$/gs, "")) ? "hex" : "text"
}

function isJsonContainer(text: string): boolean {
  try {
    return /^\s*[[{]/.test(text) && JSON.parse(text) !== null
  } catch {
    return false
  }
}

/** The tokens of JSON without the space between them. */
export const jsonTokens = (text: string) => (text.match(JSON_TOKEN) ?? []).map(readable)

/** Replaces the needless escapes in a JSON string, which some encoders use for everything but ASCII. */
export function readable(token: string): string {
  // It goes by escapes, because the string may be cut off.
  return token.replace(/(?:\\u[\da-fA-F]{4})+|\\["\\/]/g, (escapes) =>
    JSON.stringify(JSON.parse(`"${escapes}"`)).slice(1, -1),
  )
}

export const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ")

/** Lines with a position, 16 bytes and their ASCII characters. */
export function hexDump(bytes: Uint8Array): string {
  const digits = Math.max(4, bytes.length.toString(16).length)
  const lines = Array.from({ length: Math.ceil(bytes.length / HEX_WIDTH) }, (_, line) => {
    const row = bytes.subarray(line * HEX_WIDTH, (line + 1) * HEX_WIDTH)
    const ascii = String.fromCharCode(...row).replace(/[^ -~]/g, ".")
    return `${(line * HEX_WIDTH).toString(16).padStart(digits, "0")}  ${hex(row).padEnd(HEX_WIDTH * 3)} ${ascii}`
  })
  return lines.join("\n")
}
