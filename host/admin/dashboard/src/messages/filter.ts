// Finds a phrase in loaded messages.

import { spellOut } from "../ui/Text"
import { hex, jsonTokens, type Message } from "./message"

/** Marks the places between JSON tokens, where space is optional. Decoded UTF-8 never has a lone surrogate. */
const BOUNDARY = "\uDFFF"

/** The first occurrence of the phrase, in one spelling of a message. */
export interface Match {
  text: string
  start: number
  end: number
}

const spellings = new WeakMap<Message, string[]>()

function row({ format, text, bytes }: Message): string {
  if (format === "json") return ["", ...jsonTokens(text), ""].join(BOUNDARY)
  return format === "hex" ? hex(bytes) : text
}

/** The message as its row shows it, and as it is stored. */
function spell(message: Message): string[] {
  let known = spellings.get(message)
  if (!known) {
    const shown = row(message)
    known = [...new Set([shown, message.text, spellOut(shown)])]
    spellings.set(message, known)
  }
  return known
}

function toPattern(phrase: string): RegExp {
  const literal = (character: string) => character.replace(/[\\^$.*+?()[\]{}|]/, "\\$&")
  const word = (text: string) => Array.from(text, literal).join(`${BOUNDARY}?`)
  const parts = phrase.split(/(\s+)/).map((part, index) => (index % 2 ? `(?:${part}|${BOUNDARY})` : word(part)))
  return new RegExp(parts.join(""), "iu")
}

/** Takes the phrase literally, but ignores case and the space between JSON tokens. */
export function matcher(phrase: string): (message: Message) => Match | undefined {
  const [pattern, boundaries] = [toPattern(phrase), new RegExp(BOUNDARY, "gu")]
  const unmarked = (text: string) => text.replace(boundaries, "")
  return (message) => {
    for (const text of spell(message)) {
      const found = pattern.exec(text)
      if (!found) continue
      const start = unmarked(text.slice(0, found.index)).length
      return { text: unmarked(text), start, end: start + unmarked(found[0]).length }
    }
    return undefined
  }
}
