import type { Backlog, Subscription } from "../api/types"
import { bytes, count, plural, time } from "../lib/format"
import { link } from "../lib/route"
import { Badge } from "../ui/status"
import { LongText, Text } from "../ui/Text"

const TYPES: Record<string, string> = { webhook: "Webhook", "pull-wake": "Wake stream" }
/** Clients may use 4 KiB for each text. */
const LENGTH = 120

export function SubscriptionRow({ subscription }: { subscription: Subscription }) {
  const { id, root, pattern, linked_streams: linked, description, type, to, backlog } = subscription
  return (
    <tr>
      <th scope="row">
        <strong>
          <LongText length={LENGTH}>{id}</LongText>
        </strong>
        <span class="detail">
          <span class="mono">
            <LongText length={LENGTH}>{root + (pattern ?? "")}</LongText>
          </span>
          {linked > 0 && ` ${pattern ? "and" : "with"} ${plural(linked, "named stream")}`}
        </span>
        {description && (
          <span class="detail">
            <LongText length={LENGTH}>{description}</LongText>
          </span>
        )}
      </th>
      <td data-label="Target">
        {TYPES[type] ?? type}
        <span class="detail mono">
          {type === "pull-wake" ? (
            <a href={link("streams", { name: root + to })}>
              <Text>{root + to}</Text>
            </a>
          ) : (
            <LongText length={LENGTH}>{to}</LongText>
          )}
        </span>
      </td>
      <td data-label="Status">
        <Status {...subscription} />
      </td>
      <td data-label="Backlog">
        <BacklogCell {...backlog} />
      </td>
      <td data-label="Last error">
        <LastError {...subscription} />
      </td>
    </tr>
  )
}

function Status({ status, failures, retry_after, wake, type }: Subscription) {
  if (status === "failed") {
    return (
      <>
        <Badge tone="error">Failing</Badge>
        <span class="detail">
          {plural(failures, "attempt")},{" "}
          <span class="nowrap">{retry_after ? `next in ${retry_after} s` : "retrying"}</span>
        </span>
      </>
    )
  }
  if (!wake) return <Badge tone="good">Idle</Badge>
  if (wake.worker === null && !wake.delivered) return <Badge tone="info">Delivering</Badge>
  if (wake.worker === null && type === "pull-wake") return <Badge tone="warning">Unclaimed</Badge>
  return (
    <>
      <Badge tone="info">Working</Badge>
      {wake.worker !== null && (
        <span class="detail">
          <LongText length={LENGTH}>{wake.worker}</LongText>
        </span>
      )}
    </>
  )
}

function BacklogCell({ streams, bytes: size, complete, largest }: Backlog) {
  if (streams === 0) return <span class="muted">{complete ? "None" : "None known"}</span>
  return (
    <details>
      <summary>
        {complete || "At least "}
        {bytes(size)} in {plural(streams, "stream")}
      </summary>
      <ul class="detail">
        {largest.map(({ stream, bytes: size, acked_offset: offset }) => (
          <li key={stream}>
            <a class="mono" title="Show the unacknowledged messages" href={link("streams", { name: stream, offset })}>
              <Text>{stream}</Text>
            </a>{" "}
            <span class="nowrap">{bytes(size)}</span>
          </li>
        ))}
        {streams > largest.length && <li>and {count(streams - largest.length)} more</li>}
      </ul>
    </details>
  )
}

function LastError({ last_error: error, status }: Subscription) {
  if (!error && status !== "failed") return <span class="muted">None known</span>
  if (!error) {
    return (
      <span class="muted">
        Unknown. Look for <code>wake delivery failed</code> in the nodes' logs.
      </span>
    )
  }
  return (
    <>
      <span class={status === "failed" ? "cause" : undefined}>
        <Text>{error.message}</Text>
      </span>
      <span class="detail">
        {time(error.at_ms)}, on node {error.node}
      </span>
    </>
  )
}
