import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks"
import { request } from "../api/client"
import { FAST, useRepeated } from "../api/poll"
import type { Tail } from "../api/types"
import { useSession } from "../shell/session"
import { Card } from "../ui/Card"
import { Badge, Empty, Failure } from "../ui/status"
import { Text } from "../ui/Text"
import { FormatSwitch } from "./FormatSwitch"
import { extend, looksLikeText, toLines, type Format, type Payload } from "./payload"

export function LiveTail({ name, onBrowse }: { name: string; onBrowse: () => void }) {
  const { isOperator } = useSession()
  const [isPaused, setPaused] = useState(false)
  const [chosen, setChosen] = useState<Format>()
  const load = async (signal: AbortSignal, known: Payload | undefined) =>
    extend(known, await request<Tail>("POST", "tail", { stream: name, offset: known?.last.next_offset }, signal))
  const tail = useRepeated(isOperator && !isPaused ? name : null, load, ({ last }) => (last.closed ? null : FAST))
  const payload = tail.data
  const guess = useMemo(
    () => (!payload || looksLikeText(payload.last.content_type, payload.bytes) ? "text" : "hex"),
    [payload?.bytes],
  )
  const format = chosen ?? guess

  if (!isOperator) {
    return (
      <Card title="Live tail">
        <Empty>Reading a stream's data requires the operator's token.</Empty>
      </Card>
    )
  }
  const actions = payload?.last.closed ? (
    <Badge>End of stream</Badge>
  ) : (
    <button type="button" onClick={() => setPaused(!isPaused)}>
      {isPaused ? "Resume" : "Pause"}
    </button>
  )
  const formats = <FormatSwitch format={format} onChange={setChosen} />
  const browse = (
    <button type="button" onClick={onBrowse}>
      Browse history
    </button>
  )
  return (
    <Card title="Live tail" source={tail.error?.status === 404 ? undefined : tail} actions={[formats, actions, browse]}>
      {tail.error?.status !== 0 && <Failure error={tail.error} />}
      {payload && <Lines payload={payload} format={format} />}
    </Card>
  )
}

function Lines({ payload, format }: { payload: Payload; format: Format }) {
  const box = useRef<HTMLDivElement>(null)
  const isFollowing = useRef(true)
  const content = useMemo(() => {
    const { lines, isPartial } = toLines(payload, format)
    return (
      <>
        {isPartial && <p class="muted">Earlier data is not shown.</p>}
        {lines.length === 0 && (
          <p class="muted">{isPartial ? "The last message is larger than 64 KiB." : "No data yet."}</p>
        )}
        {lines.map((line) => (
          <div class="line">
            <Text>{line}</Text>
          </div>
        ))}
      </>
    )
  }, [payload.bytes, format])
  useLayoutEffect(() => {
    if (isFollowing.current) box.current?.scrollTo({ top: box.current.scrollHeight })
  }, [content])
  const onScroll = () => {
    const { scrollHeight = 0, scrollTop = 0, clientHeight = 0 } = box.current ?? {}
    isFollowing.current = scrollHeight - scrollTop - clientHeight < 24
  }
  return (
    <div
      ref={box}
      class={`tail mono ${format}`}
      role="log"
      aria-live="off"
      aria-label="Data"
      tabIndex={0}
      onScroll={onScroll}
    >
      {content}
    </div>
  )
}
