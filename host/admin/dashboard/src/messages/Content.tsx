import { useMemo, useState } from "preact/hooks"
import { useRepeated } from "../api/poll"
import { bytes } from "../lib/format"
import { Failure } from "../ui/status"
import { LongText } from "../ui/Text"
import { notify } from "../ui/toast"
import { JsonTree, toTree } from "./JsonTree"
import { hex, hexDump, isCut, type Format, type Message } from "./message"
import { loadWhole } from "./range"

const LABELS = { json: "JSON", text: "Text", hex: "Hex" }
/** Larger messages have too many values to show at once. */
const MAX_UNFOLDED = 64 * 1024

/** An opened message. */
export function Content({ stream, message: preview }: { stream: string; message: Message }) {
  const key = isCut(preview) ? `${preview.offset} ${preview.size}` : null
  const whole = useRepeated<Message>(
    key,
    async (signal, known) => known ?? loadWhole(stream, preview, signal),
    () => null,
  )
  const message = whole.data ?? preview
  const tree = useMemo(
    () => (message.format === "json" && !isCut(message) ? toTree(message.text) : undefined),
    [message],
  )
  const [chosen, setChosen] = useState<Format>()
  const [unfolding, setUnfolding] = useState({ depth: 3, number: 0 })
  const formats: Format[] = tree ? ["json", "text", "hex"] : ["text", "hex"]
  const format = formats.find((it) => it === (chosen ?? message.format)) ?? "text"
  const body = useMemo(() => {
    if (tree && format === "json") {
      return <JsonTree key={unfolding.number} source={message.text} node={tree} depth={unfolding.depth} />
    }
    return <LongText key={format}>{format === "hex" ? hexDump(message.bytes) : message.text}</LongText>
  }, [message, format, unfolding])

  const action = (label: string, onClick: () => void) => (
    <button type="button" class="quiet" onClick={onClick}>
      {label}
    </button>
  )
  const unfold = (depth: number) => () => setUnfolding({ depth, number: unfolding.number + 1 })
  return (
    <div class="content">
      <div class="row">
        <div class="segmented" role="group" aria-label="Format">
          {formats.map((it) => (
            <button key={it} type="button" aria-pressed={it === format} onClick={() => setChosen(it)}>
              {LABELS[it]}
            </button>
          ))}
        </div>
        {format === "json" && tree?.children && (
          <>
            {message.size <= MAX_UNFOLDED && action("Unfold all", unfold(Infinity))}
            {action("Fold all", unfold(1))}
          </>
        )}
        <span class="grow" />
        {!isCut(message) &&
          action("Copy", () => void copy("message", format === "hex" ? hex(message.bytes) : message.text))}
        {action("Copy offset", () => void copy("offset", message.offset))}
      </div>
      <Failure error={whole.error} />
      {isCut(message) && (
        <p class="muted">
          The first {bytes(message.bytes.length)} of {bytes(message.size)}.{" "}
          {whole.data || whole.error ? "A client that reads from this offset gets all of it." : "Loading the rest…"}
        </p>
      )}
      <div class={`scroll mono body ${format}`}>{body}</div>
    </div>
  )
}

async function copy(noun: string, text: string) {
  try {
    await navigator.clipboard.writeText(text)
    notify(`Copied the ${noun}.`)
  } catch {
    notify(`Cannot copy the ${noun}: the browser allows this only over HTTPS or on localhost.`, "error")
  }
}
