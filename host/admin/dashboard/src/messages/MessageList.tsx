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

export function MessageList({ stream, start, phrase }: { stream: string; start: Start; phrase: string }) {
  const { range, source, isLive, loadEarlier, loadLater, follow, pause } = useRange(stream, start)
  const rows = useMemo(
    () => select(range?.messages ?? [], phrase).map((it) => <Row key={it.message.offset} stream={stream} {...it} />),
    [range?.messages, phrase],
  )
  const { box, toEnd, hold } = useScrolling(rows, isLive)
  const resume = () => {
    toEnd()
    follow()
  }
  const isBusy = !source.data && !source.error
  const more = (label: string, edge: 0 | -1, load: () => void) => {
    const onClick = () => {
      hold(edge)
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
        {rows.length === 0 && (range ? <Empty>{whyEmpty(range, start)}</Empty> : isBusy && <Empty>Loading…</Empty>)}
        {range?.hasLater && !isLive && more("Load later", -1, loadLater)}
      </div>
      <div class="row messages-status">
        <span class="muted grow">{range && summary(range, phrase ? rows.length : undefined)}</span>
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
            <button type="button" onClick={isLive ? pause : resume}>
              {isLive ? "Pause" : "Follow"}
            </button>
          </>
        )}
      </div>
    </>
  )
}

function select(messages: Message[], phrase: string): { message: Message; match?: Match }[] {
  if (!phrase) return messages.map((message) => ({ message }))
  const find = matcher(phrase)
  return messages.map((message) => ({ message, match: find(message) })).filter(({ match }) => match)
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
