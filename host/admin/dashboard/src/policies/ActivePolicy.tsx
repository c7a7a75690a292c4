import type { Resource } from "../api/poll"
import type { PolicyList } from "../api/types"
import { time } from "../lib/format"
import { Action } from "../ui/action"
import { Staleness } from "../ui/Card"
import { ask } from "../ui/dialog"
import { Icon } from "../ui/Icon"
import { Badge, Notice } from "../ui/status"
import { Message } from "../ui/Text"
import { nameOf, NATIVE } from "./catalog"
import { FAILURE_EFFECTS } from "./FailureChange"
import { RollbackDialog } from "./RollbackDialog"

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
      {active !== NATIVE && <p class="detail">If it fails, {FAILURE_EFFECTS[list.settings.on_failure]}.</p>}
      {without_effect !== null && (
        <Notice tone="warning">
          <Message>{without_effect}</Message>
        </Notice>
      )}
    </section>
  )
}
