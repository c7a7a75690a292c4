import type { ComponentChildren } from "preact"
import { useLayoutEffect, useRef, useState } from "preact/hooks"
import { query } from "../api/client"
import { FAST, SLOW, usePoll } from "../api/poll"
import type { Explanation, Stream } from "../api/types"
import { bytes } from "../lib/format"
import { Action } from "../ui/action"
import { Pending, Staleness } from "../ui/Card"
import { ask } from "../ui/dialog"
import { Text } from "../ui/Text"
import { History } from "./History"
import { LiveTail } from "./LiveTail"
import { StreamState } from "./StreamState"
import { TransferDialog } from "./TransferDialog"
import { Why } from "./Why"

export function Details({ name }: { name: string }) {
  const isSettling = ({ stream }: Explanation) => stream.transfer !== null || stream.ownership === "placed"
  const source = usePoll<Explanation>(`explain${query({ stream: name })}`, (data) => (isSettling(data) ? FAST : SLOW))
  const explanation = source.error?.status === 404 ? undefined : source.data
  const stream = explanation?.stream
  const heading = useRef<HTMLHeadingElement>(null)
  // Saves keyboard users the rest of the list.
  useLayoutEffect(() => heading.current?.focus(), [])
  return (
    <>
      <section class="card" aria-label="Stream">
        <header>
          <div class="grow">
            <h2 class="mono title" ref={heading} tabIndex={-1}>
              <Text>{name}</Text>
            </h2>
            {decode(name) !== name && (
              <p class="muted">
                Decoded: <Text>{decode(name)}</Text>
              </p>
            )}
          </div>
          {stream && <Staleness source={source} />}
          {stream && <Action onClick={() => ask(<TransferDialog stream={stream} />)}>Transfer…</Action>}
        </header>
        {stream ? <Facts stream={stream} /> : <Pending source={source} />}
      </section>
      {stream && <Data key={stream.id} name={stream.name} />}
      {explanation && <Why explanation={explanation} />}
    </>
  )
}

function Data({ name }: { name: string }) {
  const [isLive, setLive] = useState(true)
  if (isLive) return <LiveTail name={name} onBrowse={() => setLive(false)} />
  return <History name={name} onFollow={() => setLive(true)} />
}

function decode(name: string): string {
  try {
    return decodeURI(name)
  } catch {
    return name
  }
}

function Facts({ stream }: { stream: Stream }) {
  const { age, bytes: size } = stream.retention
  const limits = [age, size === null ? null : bytes(size)].filter((limit) => limit !== null)
  return (
    <dl class="facts">
      <Fact name="Owner">{stream.owner === null ? "None" : `Node ${stream.owner}`}</Fact>
      <Fact name="State">
        <StreamState stream={stream} /> {stream.eof && "Closed to appends"}
      </Fact>
      <Fact name="Content type">
        <Text>{stream.content_type}</Text>
      </Fact>
      <Fact name="Size">
        <span title="Excludes the latest appends, and data that a fork inherits">{bytes(stream.bytes)}</span>
      </Fact>
      <Fact name="Retention">{limits.join(", ") || "Unlimited"}</Fact>
    </dl>
  )
}

function Fact({ name, children }: { name: string; children: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  )
}
