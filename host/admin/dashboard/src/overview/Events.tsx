import { request } from "../api/client"
import { SLOW, useRepeated } from "../api/poll"
import type { Events as Feed } from "../api/types"
import { time } from "../lib/format"
import { Card } from "../ui/Card"
import { Empty } from "../ui/status"
import { Message } from "../ui/Text"

const MAX_EVENTS = 200

async function load(signal: AbortSignal, known: Feed | undefined): Promise<Feed> {
  const feed = await request<Feed>("GET", `events?after=${known?.events.at(-1)?.id ?? 0}`, undefined, signal)
  // The node has restarted, and its ids with it.
  if (known && known.since !== feed.since) return load(signal, undefined)
  return { since: feed.since, events: [...(known?.events ?? []), ...feed.events].slice(-MAX_EVENTS) }
}

export function Events() {
  const feed = useRepeated("events", load, SLOW)
  const events = feed.data?.events ?? []
  return (
    <Card title="Events" subtitle={feed.data && `Seen by this node since ${time(feed.data.since)}`} source={feed}>
      {events.length === 0 ? (
        <Empty>Nothing has changed yet.</Empty>
      ) : (
        <ol class="feed events scroll" tabIndex={0}>
          {events.toReversed().map((event) => (
            <li key={event.id}>
              <time>{time(event.time)}</time>
              <span class="grow">
                <Message>{event.message}</Message>
              </span>
              <span class="muted wide">{event.kind}</span>
            </li>
          ))}
        </ol>
      )}
    </Card>
  )
}
