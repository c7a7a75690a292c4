import { useEffect, useState } from "preact/hooks"
import { query } from "../api/client"
import { SLOW, usePoll } from "../api/poll"
import type { Stream, StreamPage } from "../api/types"
import { link, route } from "../lib/route"
import { Card, Pending, Staleness } from "../ui/Card"
import { Empty } from "../ui/status"
import { Table } from "../ui/Table"
import { Text } from "../ui/Text"
import { size } from "./size"
import { StreamState } from "./StreamState"

const PAGE_SIZE = 50
const TYPING_PAUSE = 250

interface Props {
  prefix: string
  selected: string | undefined
  /** The selected stream, with its tail. */
  detailed: Stream | undefined
}

export function List({ prefix, selected, detailed }: Props) {
  const [typed, setTyped] = useState(prefix)
  /** The last name of each earlier page. */
  const [paging, setPaging] = useState({ prefix, cursors: [] as string[] })
  const cursors = paging.prefix === prefix ? paging.cursors : []
  useEffect(() => setTyped(prefix), [prefix])
  useEffect(() => {
    if (typed === prefix) return undefined
    const search = () => link("streams", { ...Object.fromEntries(route.value.parameters), prefix: typed })
    const timer = setTimeout(() => location.replace(search()), TYPING_PAUSE)
    return () => clearTimeout(timer)
  }, [typed, selected])

  const search = { prefix: prefix.replace(/^\/?/, "/"), after: cursors.at(-1), limit: String(PAGE_SIZE) }
  const page = usePoll<StreamPage>(`streams${query(search)}`, SLOW)
  const next = page.data?.next
  return (
    <Card title="Streams" actions={<Staleness source={page} />}>
      <input
        type="search"
        aria-label="Prefix"
        placeholder="Prefix, such as /orders/"
        spellcheck={false}
        autocapitalize="off"
        value={typed}
        onInput={(event) => setTyped(event.currentTarget.value)}
      />
      {!page.data ? (
        <Pending source={page} />
      ) : page.data.streams.length === 0 ? (
        <Empty>{prefix ? "No stream has this prefix." : "There are no streams yet."}</Empty>
      ) : (
        <Table label="Streams" columns={["Name", ["Size", "number"], ["Node", "number"], "State"]}>
          {page.data.streams.map((stream) => (
            <tr key={stream.id} class={stream.name === selected ? "current" : undefined}>
              <th scope="row" class="mono">
                <a href={link("streams", { prefix, name: stream.name })} aria-current={stream.name === selected}>
                  <Text>{stream.name}</Text>
                </a>
              </th>
              <td class="number">{size(stream.id === detailed?.id ? detailed : stream)}</td>
              <td class="number">{stream.owner ?? "–"}</td>
              <td>
                <StreamState stream={stream} />
              </td>
            </tr>
          ))}
        </Table>
      )}
      {(next || cursors.length > 0) && (
        <nav class="row" aria-label="Pages">
          <span class="muted grow">Page {cursors.length + 1}</span>
          <button
            type="button"
            disabled={cursors.length === 0}
            onClick={() => setPaging({ prefix, cursors: cursors.slice(0, -1) })}
          >
            Previous
          </button>
          <button
            type="button"
            disabled={!next}
            onClick={() => setPaging({ prefix, cursors: [...cursors, next ?? ""] })}
          >
            Next
          </button>
        </nav>
      )}
    </Card>
  )
}
