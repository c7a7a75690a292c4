import { useState } from "preact/hooks"
import { count } from "../lib/format"

/** Control and formatting characters other than tab and newline. They could hide or reorder the text around them. */
const INVISIBLE = /((?:(?![\t\n])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}])+)/gu

function escape(character: string): string {
  const hex = (character.codePointAt(0) ?? 0).toString(16).toUpperCase()
  return character === "\r" ? "\\r" : `\\u{${hex}}`
}

/** The characters that `Text` shows. */
export const spellOut = (text: string) => text.replace(INVISIBLE, (part) => Array.from(part, escape).join(""))

/** Text that users or policies wrote, with invisible characters spelled out. */
export function Text({ children }: { children: string }) {
  const parts = children.split(INVISIBLE)
  return (
    <bdi dir="ltr">{parts.map((part, index) => (index % 2 ? <span class="escape">{spellOut(part)}</span> : part))}</bdi>
  )
}

/** Like `Text`, but shows only the first `length` characters until the user asks for more. */
export function LongText({ length = 8192, children }: { length?: number; children: string }) {
  const [shown, setShown] = useState(length)
  // The cut must not split a surrogate pair.
  const end = (children.codePointAt(shown - 1) ?? 0) > 0xffff ? shown + 1 : shown
  return (
    <>
      <Text>{children.slice(0, end)}</Text>
      {end < children.length && (
        <>
          …{" "}
          <button type="button" class="link" onClick={() => setShown(shown * 4)}>
            Show more ({count(children.length - end)} left)
          </button>
        </>
      )}
    </>
  )
}

/** A message from the server, which quotes commands in backticks. */
export function Message({ children }: { children: string }) {
  const parts = children.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()).split(/`([^`\n]+)`/)
  return (
    <>
      {parts.map((part, index) => {
        const text = <Text>{part}</Text>
        return index % 2 ? <code>{text}</code> : text
      })}
    </>
  )
}
