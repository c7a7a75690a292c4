import type { NodeId } from "../api/types"
import { compact, count, isLongId, plural, sum } from "../lib/format"
import { Text } from "../ui/Text"

/** With more nodes, the columns have no room for text. */
const MAX_LABELLED = 8
const DENSE_TICKS = 10

export interface Group {
  name: string
  className: string
}

export interface Column {
  id: NodeId
  /** Streams in each group. */
  counts: number[]
  share?: number
  labels?: Record<string, string>
}

interface Props {
  label: string
  columns: Column[]
  groups: Group[]
  /** The count at full height, to give several charts one scale. */
  top?: number
}

export const tallest = (columns: Column[]) =>
  Math.max(1, ...columns.map((it) => Math.max(sum(it.counts), it.share ?? 0)))

/** One stacked column of streams for each node. */
export function Columns({ label, columns, groups, top = tallest(columns) }: Props) {
  const isDense = columns.length > MAX_LABELLED
  const tickEvery = Math.ceil(columns.length / DENSE_TICKS)
  const height = (streams: number) => `${(100 * streams) / top}%`
  return (
    <div class={isDense ? "columns dense" : "columns"}>
      {isDense && <span class="scale">{compact(top)}</span>}
      <ul aria-label={label}>
        {columns.map((column, position) => {
          const { id, counts, share, labels = {} } = column
          const description = describe(column, groups)
          return (
            <li key={id} aria-label={description} title={description}>
              <div class="plot" aria-hidden="true">
                {groups.map(({ className }, index) => {
                  const streams = counts[index] ?? 0
                  return (
                    <div class={`segment ${className}`} style={{ height: height(streams) }}>
                      {!isDense && streams / top >= 0.1 && streams < sum(counts) && compact(streams)}
                    </div>
                  )
                })}
                {!isDense && <span class="total">{compact(sum(counts))}</span>}
                {share !== undefined && share > 0 && <div class="share" style={{ bottom: height(share) }} />}
              </div>
              <div class="caption" aria-hidden="true">
                {isDense ? (position + 1) % tickEvery === 0 && <Tick id={id} /> : <strong>Node {id}</strong>}
                {!isDense &&
                  Object.entries(labels)
                    .slice(0, 2)
                    .map(([key, value]) => <Text>{`${key}=${value}`}</Text>)}
              </div>
            </li>
          )
        })}
      </ul>
    </div>
  )
}

const Tick = ({ id }: { id: NodeId }) => (isLongId(id) ? <span class="long">{id}</span> : <>{id}</>)

function describe({ id, counts, share }: Column, groups: Group[]): string {
  const total = `Node ${id}: ${plural(sum(counts), "stream")}`
  if (share !== undefined) return `${total}, fair share ${count(share)}`
  return [total, ...groups.flatMap(({ name }, index) => (counts[index] ? `${name} ${count(counts[index])}` : []))].join(
    ", ",
  )
}

export function Legend({ groups, hasShare }: { groups: Group[]; hasShare?: boolean }) {
  return (
    <div class="legend">
      {groups.map(({ name, className }) => (
        <span>
          <span class={`swatch ${className}`} />
          <Text>{name}</Text>
        </span>
      ))}
      {hasShare && (
        <span>
          <span class="swatch line" />
          Fair share
        </span>
      )}
    </div>
  )
}
