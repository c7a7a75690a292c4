import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks"
import { bytes } from "../lib/format"
import { Icon } from "../ui/Icon"
import { Text } from "../ui/Text"
import { Content } from "./Content"
import type { Match } from "./filter"
import { Token } from "./JsonTree"
import { hex, jsonTokens, type Message } from "./message"

/** More characters than the widest row shows. */
const PREVIEW = 200
/** The characters before a match that are always shown. */
const CONTEXT = 16

interface Props {
  stream: string
  message: Message
  match?: Match
  onOpen: () => void
}

/** A message on one line, which opens to its content. The arrow keys reach it, so that Tab can pass the list. */
export function Row({ stream, message, match, onOpen }: Props) {
  const [isOpen, setOpen] = useState(false)
  const item = useRef<HTMLLIElement>(null)
  useLayoutEffect(() => {
    if (isOpen) item.current?.scrollIntoView({ block: "nearest" })
  }, [isOpen])
  // Unchanged elements are not rendered again, which keeps a long list fast while it follows the stream.
  const line = useMemo(() => (match ? <Excerpt {...match} /> : <Preview {...message} />), [message, match])
  const toggle = () => {
    if (!isOpen) onOpen()
    setOpen(!isOpen)
  }
  return (
    <li ref={item}>
      <button type="button" class="message" aria-expanded={isOpen} tabIndex={-1} onClick={toggle}>
        <Icon name="fold" />
        <span class="offset muted">{message.offset}</span>
        <span class="line">{line}</span>
        <span class="size muted">{bytes(message.size)}</span>
      </button>
      {isOpen && <Content stream={stream} message={message} />}
    </li>
  )
}

function Preview({ format, text, bytes }: Message) {
  if (format === "hex") return <>{hex(bytes.subarray(0, PREVIEW / 2))}</>
  if (format === "text") return <Line>{text.slice(0, PREVIEW)}</Line>
  let room = PREVIEW
  // An escape has six characters.
  const tokens = jsonTokens(text.slice(0, 6 * PREVIEW))
  const shown = tokens.flatMap((token, index) => {
    const part = token.slice(0, Math.max(room, 0))
    room -= token.length
    return part ? [<Token text={part} isKey={tokens[index + 1] === ":"} />] : []
  })
  return <>{shown}</>
}

/** The start of the message gives way, so that the match is in view. */
function Excerpt({ text, start, end }: Match) {
  const split = Math.max(0, start - CONTEXT)
  return (
    <span class="excerpt">
      <span>
        <Line>{text.slice(0, Math.min(split, PREVIEW))}</Line>
      </span>
      <span>
        <Line>{text.slice(split, start)}</Line>
        <mark>
          <Line>{text.slice(start, end)}</Line>
        </mark>
        <Line>{text.slice(end, end + PREVIEW)}</Line>
      </span>
    </span>
  )
}

const Line = ({ children }: { children: string }) => <Text>{children.replaceAll("\n", "↵")}</Text>
