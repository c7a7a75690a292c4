import { useState } from "preact/hooks"
import { query } from "../api/client"
import { SLOW, usePoll } from "../api/poll"
import type { PrefixUsage, UsageReport } from "../api/types"
import { bytes, count } from "../lib/format"
import { link, route } from "../lib/route"
import { useStore } from "../lib/store"
import { Card } from "../ui/Card"
import { Empty, Notice } from "../ui/status"
import { Table } from "../ui/Table"
import { Text } from "../ui/Text"
import { Meter, share } from "./Meter"

/** The largest page of the API. Its pages are ordered by name, so only one can be ranked. */
const MAX_SEGMENTS = 10_000
/** Above this many segments, a report costs the node enough to ask only as often as it changes. */
const MANY_SEGMENTS = 1000
const ROWS = 50

export function Usage() {
  const prefix = useStore(route).parameters.get("prefix") ?? "/"
  const report = usePoll<UsageReport>(`usage${query({ prefix, limit: String(MAX_SEGMENTS) })}`, (data) =>
    data.segments.length > MANY_SEGMENTS ? data.max_age_seconds * 1000 : SLOW,
  )
  const { data } = report
  return (
    <>
      <Path prefix={data?.total.prefix ?? prefix} />
      <Card title="Total" subtitle={data && `Sizes may be ${data.max_age_seconds} s old.`} source={report}>
        {data && <Total {...data.total} />}
      </Card>
      {data && (
        <Card title="Segments" subtitle="Those nearest their quota come first, and then the largest." source={report}>
          {data.next !== null && (
            <Notice tone="warning">
              Only the first {count(MAX_SEGMENTS)} segments by name are ranked. <code>headwater usage</code> lists all.
            </Notice>
          )}
          <Segments key={prefix} segments={data.segments} />
        </Card>
      )}
    </>
  )
}

/** Links to each shorter prefix. */
function Path({ prefix }: { prefix: string }) {
  const parts = prefix.split(/(?<=\/)/)
  return (
    <nav class="row mono" aria-label="Prefix">
      {parts.map((part, index) => (
        <a
          href={link("usage", { prefix: parts.slice(0, index + 1).join("") })}
          aria-current={index === parts.length - 1 ? "location" : undefined}
        >
          {index === 0 ? "All streams /" : <Text>{part}</Text>}
        </a>
      ))}
    </nav>
  )
}

function Total({ streams, bytes: size, quota }: PrefixUsage) {
  const readers = quota?.live_readers ?? null
  const requestRate = quota?.request_rate ?? null
  const byteRate = quota?.byte_rate ?? null
  return (
    <dl class="facts totals">
      <div>
        <dt>Streams</dt>
        <dd>
          <Meter used={streams} limit={quota?.streams} format={count} />
        </dd>
      </div>
      <div>
        <dt>Retained</dt>
        <dd>
          <Meter used={size} limit={quota?.bytes} format={bytes} />
        </dd>
      </div>
      {readers !== null && (
        <div>
          <dt>Live readers</dt>
          <dd>At most {count(readers)} per node</dd>
        </div>
      )}
      {requestRate !== null && (
        <div>
          <dt>Request rate</dt>
          <dd>At most {count(requestRate)}/s per node</dd>
        </div>
      )}
      {byteRate !== null && (
        <div>
          <dt>Byte rate</dt>
          <dd>At most {bytes(byteRate)}/s per node</dd>
        </div>
      )}
    </dl>
  )
}

function Segments({ segments }: { segments: PrefixUsage[] }) {
  const [shown, setShown] = useState(ROWS)
  if (segments.length === 0) return <Empty>There are no streams below this prefix.</Empty>
  const fullness = (it: PrefixUsage) => Math.max(share(it.streams, it.quota?.streams), share(it.bytes, it.quota?.bytes))
  const ranked = segments.toSorted((a, b) => fullness(b) - fullness(a) || b.bytes - a.bytes)
  return (
    <>
      <Table label="Usage by segment" columns={["Prefix", "Streams", "Retained", ["Reader limit", "number wide"]]}>
        {ranked.slice(0, shown).map(({ prefix, streams, bytes: size, quota }) => (
          <tr key={prefix}>
            <th scope="row" class="mono ranked">
              <a href={prefix.endsWith("/") ? link("usage", { prefix }) : link("streams", { name: prefix })}>
                <Text>{prefix}</Text>
              </a>
            </th>
            <td>
              <Meter used={streams} limit={quota?.streams} format={count} />
            </td>
            <td>
              <Meter used={size} limit={quota?.bytes} format={bytes} />
            </td>
            <td class="number wide">{typeof quota?.live_readers === "number" ? count(quota.live_readers) : "–"}</td>
          </tr>
        ))}
      </Table>
      {shown < segments.length && (
        <div class="row">
          <span class="muted grow">
            {count(shown)} of {count(segments.length)}
          </span>
          <button type="button" onClick={() => setShown(shown * 2)}>
            Show more
          </button>
        </div>
      )}
    </>
  )
}
