// Keeps the newest bytes of a stream and turns them into lines.

import type { Tail } from "../api/types"

const MAX_BYTES = 64 * 1024
const MAX_LINES = 500
const HEX_WIDTH = 16

export type Format = "text" | "hex"

export interface Payload {
  bytes: Uint8Array
  /** Whether the stream has earlier data than `bytes`. */
  isPartial: boolean
  last: Tail
}

export const fromBase64 = (data: string) => Uint8Array.from(atob(data), (character) => character.charCodeAt(0))

export function extend(payload: Payload | undefined, tail: Tail): Payload {
  const added = fromBase64(tail.data)
  // Data from before a gap is dropped, so that what is shown is contiguous.
  if (!payload || tail.skipped) return { bytes: added, isPartial: tail.skipped, last: tail }
  if (added.length === 0) return { ...payload, last: tail }
  const bytes = new Uint8Array(payload.bytes.length + added.length)
  bytes.set(payload.bytes)
  bytes.set(added, payload.bytes.length)
  const excess = Math.ceil(Math.max(0, bytes.length - MAX_BYTES) / HEX_WIDTH) * HEX_WIDTH
  return { bytes: bytes.subarray(excess), isPartial: payload.isPartial || excess > 0, last: tail }
}

export function looksLikeText(contentType: string, bytes: Uint8Array): boolean {
  if (/^text\/|json|xml/i.test(contentType)) return true
  // Either end may cut through a character.
  const text = new TextDecoder().decode(bytes).replace(/^\uFFFD{1,3}|\uFFFD$/g, "")
  return !/(?![\t\n\r])[\p{Cc}\uFFFD]/u.test(text)
}

export const formatLines = (bytes: Uint8Array, format: Format) => (format === "text" ? textLines : hexLines)(bytes)

export function toLines({ bytes, isPartial }: Payload, format: Format): { lines: string[]; isPartial: boolean } {
  const lines = formatLines(bytes, format)
  return { lines: lines.slice(-MAX_LINES), isPartial: isPartial || lines.length > MAX_LINES }
}

function textLines(bytes: Uint8Array): string[] {
  const lines = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes).split("\n")
  return lines.at(-1) === "" ? lines.slice(0, -1) : lines
}

function hexLines(bytes: Uint8Array): string[] {
  return Array.from({ length: Math.ceil(bytes.length / HEX_WIDTH) }, (_, line) => {
    const row = [...bytes.subarray(line * HEX_WIDTH, (line + 1) * HEX_WIDTH)]
    const hex = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ")
    const ascii = row.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".")).join("")
    return `${hex.padEnd(HEX_WIDTH * 3)} ${ascii}`
  })
}
