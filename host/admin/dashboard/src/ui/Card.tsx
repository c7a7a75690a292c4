import type { ComponentChildren } from "preact"
import { useId } from "preact/hooks"
import type { Resource } from "../api/poll"
import { Age, Badge, Empty, Failure } from "./status"

interface Props {
  title: string
  subtitle?: ComponentChildren
  actions?: ComponentChildren
  /** The card shows whether this is loading, has failed or is stale. */
  source?: Resource<unknown>
  children?: ComponentChildren
}

export function Card({ title, subtitle, actions, source, children }: Props) {
  const id = useId()
  return (
    <section class="card" aria-labelledby={id}>
      <header>
        <div class="grow">
          <h2 id={id}>{title}</h2>
          {subtitle && <p class="muted">{subtitle}</p>}
        </div>
        {source && <Staleness source={source} />}
        {actions}
      </header>
      {source && source.data === undefined ? <Pending source={source} /> : children}
    </section>
  )
}

export function Pending({ source }: { source: Resource<unknown> }) {
  return source.error ? <Failure error={source.error} /> : <Empty>Loading…</Empty>
}

export function Staleness({ source: { error, at } }: { source: Resource<unknown> }) {
  if (!error || at === undefined) return null
  return (
    <Badge tone="warning" title={error.message}>
      Stale, <Age since={at} /> old
    </Badge>
  )
}
