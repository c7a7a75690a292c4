import { change } from "../api/client"
import type { Resource } from "../api/poll"
import type { PolicyList } from "../api/types"
import { time } from "../lib/format"
import { link } from "../lib/route"
import { Action } from "../ui/action"
import { Staleness } from "../ui/Card"
import { ask, Confirm } from "../ui/dialog"
import { Icon } from "../ui/Icon"
import { Badge, Notice } from "../ui/status"
import { Message } from "../ui/Text"
import { nameOf } from "./catalog"

export function ActivePolicy({ list, source }: { list: PolicyList; source: Resource<unknown> }) {
  const { active, previous, without_effect } = list
  const probationEnd = list.settings.probation_until_ms
  return (
    <section class="card" aria-label="Active policy">
      <header>
        <div class="grow">
          <h2 class="eyebrow">Active policy</h2>
          <p class="title">{nameOf(list, active)}</p>
        </div>
        {probationEnd !== null && <Badge tone="info">On probation until {time(probationEnd)}</Badge>}
        <Staleness source={source} />
        {previous !== null && (
          <Action onClick={() => ask(<RollbackDialog list={list} previous={previous} />)}>
            <Icon name="undo" /> Roll back…
          </Action>
        )}
      </header>
      {without_effect !== null && (
        <Notice tone="warning">
          <Message>{without_effect}</Message>
        </Notice>
      )}
    </section>
  )
}

function RollbackDialog({ list, previous }: { list: PolicyList; previous: string }) {
  const confirm = async () => {
    // Naming the policy makes this a no-op if another one has become active meanwhile.
    const { name } = await change<{ name: string }>("POST", "policies/rollback", { digest: list.active })
    location.hash = link("policies")
    return `The active policy is now ${name}.`
  }
  return (
    <Confirm title={`Roll back ${nameOf(list, list.active)}?`} verb="Roll back" danger onConfirm={confirm}>
      <p>
        <strong>{nameOf(list, previous)}</strong> becomes active again, with the configuration and failure mode that it
        had. Streams that have moved do not return by themselves.
      </p>
    </Confirm>
  )
}
