import { useMemo } from "preact/hooks"
import { count, plural, time } from "../lib/format"
import { Staleness } from "../ui/Card"
import { Badge, Empty, Failure, Notice } from "../ui/status"
import { matcher, type Match } from "./filter"
import { isCut, unit, type Message } from "./message"
import type { Range, Start } from "./range"
import { Row } from "./Row"
import { useRange } from "./useRange"
import { useScrolling } from "./useScrolling"

type Item = { message: Message; match?: Match } | { gap: string }

export function MessageList({ stream, start, phrase }: { stream: string; start: Start; phrase: string }) {
  const { range, source, isLive, loadEarlier, loadLater, loadGap, follow, pause } = useRange(stream, start)
  const items = useMemo(() => select(range?.messages ?? [], phrase), [range?.messages, phrase])
  const gaps = items.filter((item) => "gap" in item).length
  const matches = items.length - gaps
  const { box, toEnd, hold } = useScrolling(items, isLive)
  const resume = () => {
    toEnd()
    follow()
  }
  const isBusy = !source.data && !source.error
  const more = (label: string, heldRow: number, load: () => void) => {
    const onClick = () => {
      hold(heldRow)
      // The button is gone after the last page.
      box.ref.current?.focus({ preventScroll: true })
      load()
    }
    return (
      <button type="button" class="quiet more" aria-busy={isBusy} onClick={onClick}>
        {label}
      </button>
    )
  }
  // New messages would push an open one out of the list.
  const onOpen = () => isLive && pause()
  const row = (item: Item, index: number) =>
    "gap" in item ? (
      <li key={`gap ${item.gap}`} class="gap">
        {more("Messages were skipped here. Load them", index - 1, () => loadGap(item.gap))}
      </li>
    ) : (
      <Row key={item.message.offset} stream={stream} onOpen={onOpen} {...item} />
    )
  const rows = useMemo(() => items.map(row), [items, isLive, isBusy, range?.isClosed])
  return (
    <>
      {(source.error?.status !== 0 || !source.data) && <Failure error={source.error} />}
      {range?.skipped && (
        <Notice tone="warning">The data at that offset is trimmed. The stream now begins here.</Notice>
      )}
      <div
        {...box}
        class="messages"
        role="log"
        aria-live="off"
        aria-label="Data"
        aria-keyshortcuts="ArrowUp ArrowDown"
        tabIndex={0}
      >
        {range?.hasEarlier && more("Load earlier", 0, loadEarlier)}
        <ol>{rows}</ol>
        {matches === 0 && (range ? <Empty>{whyEmpty(range, start)}</Empty> : isBusy && <Empty>Loading…</Empty>)}
        {range?.hasLater && !isLive && more("Load later", -1, loadLater)}
      </div>
      <div class="row messages-status">
        <span class="muted grow">{range && summary(range, phrase ? matches : undefined)}</span>
        {gaps > 0 && <Badge tone="warning">{plural(gaps, "gap")}</Badge>}
        <Staleness source={source} />
        {range && (
          <span class="muted">
            Next offset <code>{range.next}</code>
          </span>
        )}
        {range?.isClosed && <Badge>End of stream</Badge>}
        {range && !range.isClosed && (
          <>
            {isLive && !source.error && <Badge tone="good">Live</Badge>}
            {!isLive && <Badge>Paused</Badge>}
            <button type="button" onClick={isLive ? pause : resume}>
              {isLive ? "Pause" : "Follow"}
            </button>
          </>
        )}
      </div>
    </>
  )
}

/** The matching messages, and all gaps, because they may hide more. */
function select(messages: Message[], phrase: string): Item[] {
  const find = phrase ? matcher(phrase) : undefined
  const items: Item[] = []
  for (const message of messages) {
    const match = find?.(message)
    if (!find || match) items.push({ message, match })
    if (message.gap) items.push({ gap: message.gap })
  }
  return items
}

function whyEmpty({ messages, hasEarlier, isClosed }: Range, { since }: Start): string {
  if (messages.length > 0) return "No loaded message matches."
  if (!hasEarlier) return isClosed ? "No messages." : "No messages yet."
  return since === undefined ? "No messages from this offset on." : `No messages since ${time(Date.parse(since))}.`
}

function summary({ messages, contentType }: Range, matches: number | undefined): string {
  const loaded = plural(messages.length, `loaded ${unit(contentType)}`)
  if (matches === undefined) return loaded
  const cut = messages.filter(isCut).length
  const caveat = cut > 0 ? `. Searched only the first 4 KiB of ${plural(cut, "long one")}.` : ""
  return `${count(matches)} of ${loaded}${caveat}`
}
