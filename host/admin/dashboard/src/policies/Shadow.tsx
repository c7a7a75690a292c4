import { change } from "../api/client"
import { usePoll } from "../api/poll"
import type { ShadowReport, Tally } from "../api/types"
import { count, plural } from "../lib/format"
import { Action } from "../ui/action"
import { Card } from "../ui/Card"
import { ask, Confirm } from "../ui/dialog"
import { Table } from "../ui/Table"
import { Text } from "../ui/Text"

export function Shadow() {
  const source = usePoll<ShadowReport>("policies/shadow")
  const { name, placements, routes, skipped } = source.data ?? {}
  return (
    <Card
      title="Shadow report"
      subtitle={name && `How ${name} would have made the decisions since shadowing began.`}
      source={source}
      actions={<Action onClick={() => ask(<StopDialog />)}>Stop shadowing…</Action>}
    >
      <div class="split">
        {placements && (
          <Agreement name="Placements" tally={placements} hint="None yet. A stream is placed on its first use." />
        )}
        {routes && <Agreement name="Routing decisions" tally={routes} hint="None yet." />}
      </div>
      <Differences tallies={[placements, routes].filter((tally) => tally !== undefined)} />
      {Boolean(skipped) && <p class="muted">Skipped {plural(skipped ?? 0, "decision")} because the queue was full.</p>}
    </Card>
  )
}

function Agreement({ name, tally: { judged, agreed }, hint }: { name: string; tally: Tally; hint: string }) {
  return (
    <div class="progress">
      <span>
        <strong>{name}:</strong>{" "}
        {judged > 0 ? `${count(agreed)} of ${count(judged)} agree` : <span class="muted">{hint}</span>}
      </span>
      <progress aria-label={`${name} that agree`} max={Math.max(judged, 1)} value={agreed} />
    </div>
  )
}

function Differences({ tallies }: { tallies: Tally[] }) {
  const kinds = tallies.flatMap((tally) => Object.entries(tally.differed))
  if (kinds.length === 0) return null
  return (
    <Table label="Differences" columns={[["Difference", "wide"], "Recent example", "Actual", "Shadow"]}>
      {kinds.flatMap(([kind, { count: decisions, examples }]) =>
        examples.map(({ asked, decided, candidate }, index) => (
          <tr>
            <td class="wide">{index === 0 && `${kind} (${count(decisions)})`}</td>
            {[asked, decided, candidate].map((text) => (
              <td>
                <Text>{text}</Text>
              </td>
            ))}
          </tr>
        )),
      )}
    </Table>
  )
}

function StopDialog() {
  const confirm = () => change("DELETE", "policies/shadow").then(() => "Stopped shadowing.")
  return (
    <Confirm title="Stop shadowing?" verb="Stop" onConfirm={confirm}>
      <p>The report is discarded.</p>
    </Confirm>
  )
}
