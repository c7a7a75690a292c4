// Finds a phrase in loaded messages.

import { hex, jsonTokens, type Message } from "./message"

/** The first occurrence of the phrase, in one spelling of a message. */
export interface Match {
  text: string
  start: number
  end: number
}

const spellings = new WeakMap<Message, string[]>()

/** The message as its row shows it, and as it is stored. */
function spell(message: Message): string[] {
  const { format, text, bytes } = message
  if (format === "text") return [text]
  const known = spellings.get(message) ?? [format === "json" ? jsonTokens(text).join("") : hex(bytes), text]
  spellings.set(message, known)
  return known
}

/** Takes the phrase literally, and ignores case. */
export function matcher(phrase: string): (message: Message) => Match | undefined {
  const pattern = new RegExp(phrase.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "iu")
  return (message) => {
    for (const text of spell(message)) {
      const found = pattern.exec(text)
      if (found) return { text, start: found.index, end: found.index + found[0].length }
    }
    return undefined
  }
}
