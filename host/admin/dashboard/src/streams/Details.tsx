import type { ComponentChildren } from "preact"
import { useLayoutEffect, useRef } from "preact/hooks"
import type { Resource } from "../api/poll"
import type { Explanation, Stream } from "../api/types"
import { bytes, duration, time } from "../lib/format"
import { Messages } from "../messages/Messages"
import { Action } from "../ui/action"
import { Pending, Staleness } from "../ui/Card"
import { ask } from "../ui/dialog"
import { Text } from "../ui/Text"
import { size } from "./size"
import { StreamState } from "./StreamState"
import { TransferDialog } from "./TransferDialog"
import { Why } from "./Why"

export function Details({ name, source }: { name: string; source: Resource<Explanation> }) {
  const explanation = source.data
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
        {explanation ? <Facts explanation={explanation} /> : <Pending source={source} />}
      </section>
      {stream && <Messages key={stream.id} stream={stream.name} />}
      {explanation && <Why explanation={explanation} />}
    </>
  )
}

function decode(name: string): string {
  try {
    return decodeURI(name)
  } catch {
    return name
  }
}

function Facts({ explanation: { stream, labels } }: { explanation: Explanation }) {
  const pairs = Object.entries(labels ?? {})
  const { age, bytes: maxBytes } = stream.retention
  const limits = [age, maxBytes === null ? null : bytes(maxBytes)].filter((limit) => limit !== null)
  const expires = (stream.ttl_seconds ?? stream.expires_at) !== null
  return (
    <dl class="facts">
      <Fact name="Owner">{stream.owner === null ? "None" : `Node ${stream.owner}`}</Fact>
      <Fact name="State">
        <StreamState stream={stream} />
      </Fact>
      <Fact name="Content type">
        <Text>{stream.content_type}</Text>
      </Fact>
      <Fact name="Size">
        <span title="Includes the data that a fork inherits, and the separators of JSON messages">{size(stream)}</span>
      </Fact>
      <Fact name="Retention">{limits.join(", ") || (expires ? "Until it expires" : "Unlimited")}</Fact>
      <Fact name="Expires">
        <Expiry {...stream} />
      </Fact>
      {stream.hold !== undefined && (
        <Fact name="Hold">
          On <Text>{stream.hold}</Text>, so nothing is deleted or trimmed
        </Fact>
      )}
      {!stream.eof && stream.close_after_seconds !== null && (
        <Fact name="Closes">After {duration(stream.close_after_seconds)} without an append or a renewal</Fact>
      )}
      {pairs.length > 0 && (
        <Fact name="Labels">
          <div class="row">
            {pairs.map(([key, value]) => (
              <code>
                <Text>{`${key}=${value}`}</Text>
              </code>
            ))}
          </div>
        </Fact>
      )}
    </dl>
  )
}

function Expiry({ ttl_seconds: ttl, expires_at: at }: Stream) {
  if (at)
    return (
      <time dateTime={at} title={at}>
        {time(Date.parse(at))}
      </time>
    )
  if (ttl === null) return <>Never</>
  // A larger number was rounded when the response was parsed.
  const idle = Number.isSafeInteger(ttl) ? duration(ttl) : "over 285 million years"
  return <span title="Loading messages here counts as a read">After {idle} without a read or an append</span>
}

function Fact({ name, children }: { name: string; children: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  )
}
