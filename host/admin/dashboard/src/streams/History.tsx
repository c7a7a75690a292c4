import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks"
import { request } from "../api/client"
import { useRepeated } from "../api/poll"
import type { TailPage } from "../api/types"
import { bytes, time } from "../lib/format"
import { Card, Pending } from "../ui/Card"
import { Empty } from "../ui/status"
import { Text } from "../ui/Text"
import { FormatSwitch } from "./FormatSwitch"
import { formatLines, fromBase64, looksLikeText, type Format } from "./payload"

const PAGE_SIZE = 50

/** Where a page starts or ends. Without any of these, it ends at the tail. */
interface Position {
  offset?: string
  since?: string
  before?: string
}

export function History({ name, onFollow }: { name: string; onFollow: () => void }) {
  // Counting the visits makes a repeated request load again.
  const [{ position, visit }, setPlace] = useState<{ position: Position; visit: number }>({ position: {}, visit: 0 })
  const go = (position: Position) => setPlace({ position, visit: visit + 1 })
  const load = (signal: AbortSignal) =>
    request<TailPage>("POST", "tail", { stream: name, limit: PAGE_SIZE, ...position }, signal)
  const source = useRepeated(String(visit), load, () => null)
  const { data } = source
  const rows = useMemo(() => data?.page.messages.map((it) => ({ ...it, data: fromBase64(it.data) })) ?? [], [data])
  const [chosen, setChosen] = useState<Format>()
  const format = chosen ?? (rows.every((row) => looksLikeText(data?.content_type ?? "", row.data)) ? "text" : "hex")

  const box = useRef<HTMLDivElement>(null)
  // Saves keyboard users from starting over, because the button that led here is gone.
  useLayoutEffect(() => box.current?.focus({ preventScroll: true }), [])
  useLayoutEffect(() => {
    const isForward = position.offset !== undefined || position.since !== undefined
    box.current?.scrollTo({ top: isForward ? 0 : box.current.scrollHeight })
  }, [visit, data === undefined, format])

  const step = (label: string, target: Position, isPossible = true) => (
    <button type="button" aria-disabled={!isPossible} onClick={() => isPossible && go(target)}>
      {label}
    </button>
  )
  const actions = [
    <FormatSwitch format={format} onChange={setChosen} />,
    <button type="button" onClick={onFollow}>
      Live tail
    </button>,
  ]
  return (
    <Card title="History" actions={actions}>
      <div class="row">
        {step("Oldest", { offset: "-1" })}
        {step("Earlier", { before: data?.page.start_offset }, data?.page.has_earlier === true)}
        {step("Later", { offset: data?.next_offset }, data?.page.has_later === true)}
        {step("Newest", {})}
        <TimeForm onSubmit={(since) => go({ since })} />
      </div>
      <div ref={box} class={`tail history mono ${format}`} role="group" aria-label="Page" tabIndex={0}>
        {!data && <Pending source={source} />}
        {data && rows.length === 0 && (
          <Empty>{position.since ? `No data since ${time(Date.parse(position.since))}.` : "No data."}</Empty>
        )}
        <ol>
          {rows.map(({ offset, size, data }) => (
            <li key={offset}>
              <span class="offset muted">{offset}</span>
              <div class="grow">
                <div class="line">
                  <Text>{formatLines(data, format).join("\n")}</Text>
                </div>
                {size > data.length && <p class="muted">{`The first ${bytes(data.length)} of ${bytes(size)}.`}</p>}
              </div>
            </li>
          ))}
        </ol>
      </div>
      <p class="muted">
        {data ? (
          <>
            Next offset: <code>{data.next_offset}</code>
            {data.closed && !data.page.has_later && ". The stream ends here."}
          </>
        ) : (
          "\u00A0"
        )}
      </p>
    </Card>
  )
}

function TimeForm({ onSubmit }: { onSubmit: (since: string) => void }) {
  const [local, setLocal] = useState(() => toLocal(new Date()))
  const submit = (event: Event) => {
    event.preventDefault()
    onSubmit(new Date(local).toISOString())
  }
  return (
    <form class="row jump" onSubmit={submit}>
      <input
        type="datetime-local"
        aria-label="Local time"
        title="Local time"
        step={1}
        min="1970-01-02T00:00:00"
        max="9999-01-01T00:00:00"
        required
        value={local}
        onInput={(event) => setLocal(event.currentTarget.value)}
      />
      <button>Go to time</button>
    </form>
  )
}

/** The value of a `datetime-local` input. */
function toLocal(date: Date): string {
  return new Date(date.getTime() - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 19)
}
