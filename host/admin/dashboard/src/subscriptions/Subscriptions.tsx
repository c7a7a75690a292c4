import { useState } from "preact/hooks"
import { FAST, SLOW, usePoll } from "../api/poll"
import type { Subscription } from "../api/types"
import { count, plural } from "../lib/format"
import { Card } from "../ui/Card"
import { Empty } from "../ui/status"
import { Table } from "../ui/Table"
import { SubscriptionRow } from "./SubscriptionRow"

const ROWS = 50
/** The response has every subscription, so each adds this many milliseconds to the pause. */
const PAUSE_PER_SUBSCRIPTION = 2

const isFailing = ({ status }: Subscription) => status === "failed"

function pause(all: Subscription[]): number {
  const isCostly = all.some(({ backlog }) => !backlog.complete)
  return (isCostly ? SLOW : FAST) + all.length * PAUSE_PER_SUBSCRIPTION
}

export function Subscriptions() {
  const source = usePoll<Subscription[]>("subscriptions", pause)
  const all = source.data ?? []
  const [failing, behind] = [all.filter(isFailing), all.filter(({ backlog }) => backlog.bytes)]
  const summary = `${plural(all.length, "subscription")}: ${count(failing.length)} failing, ${count(behind.length)} with a backlog.`
  return (
    <Card title="Subscriptions" subtitle={all.length > 0 && summary} source={source}>
      {all.length > 0 ? (
        <Ranking all={all} />
      ) : (
        <Empty>
          There are no subscriptions. A client creates one with <code>PUT /ROOT/__ds/subscriptions/ID</code>.
        </Empty>
      )}
    </Card>
  )
}

/** Failing subscriptions come first, and then those with the largest backlog. */
function Ranking({ all }: { all: Subscription[] }) {
  const [phrase, setPhrase] = useState("")
  const [shown, setShown] = useState(ROWS)
  const matches = ({ id, root, pattern, to, description, last_error }: Subscription) =>
    [id, root + (pattern ?? ""), to, description, last_error?.message].some((text) =>
      text?.toLowerCase().includes(phrase.toLowerCase()),
    )
  const ranked = all
    .filter(matches)
    .sort((a, b) => Number(isFailing(b)) - Number(isFailing(a)) || b.backlog.bytes - a.backlog.bytes)
  return (
    <div class="stack subscriptions">
      <input
        type="search"
        aria-label="Filter"
        placeholder="Filter by id, pattern, target or error"
        spellcheck={false}
        autocapitalize="off"
        value={phrase}
        onInput={(event) => setPhrase(event.currentTarget.value)}
      />
      {ranked.length === 0 ? (
        <Empty>No subscription matches.</Empty>
      ) : (
        <Table label="Subscriptions" columns={["Subscription", "Target", "Status", "Backlog", "Last error"]}>
          {ranked.slice(0, shown).map((it) => (
            <SubscriptionRow key={JSON.stringify([it.root, it.id])} subscription={it} />
          ))}
        </Table>
      )}
      {shown < ranked.length && (
        <div class="row">
          <span class="muted grow">
            {count(shown)} of {count(ranked.length)}
          </span>
          <button type="button" onClick={() => setShown(shown * 2)}>
            Show more
          </button>
        </div>
      )}
    </div>
  )
}
