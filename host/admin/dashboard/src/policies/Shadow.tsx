import { usePoll } from "../api/poll"
import type { PolicyList, ShadowClass, ShadowReport, Tally } from "../api/types"
import { age, count, plural } from "../lib/format"
import { Action } from "../ui/action"
import { Card } from "../ui/Card"
import { ask } from "../ui/dialog"
import { type Column, Table } from "../ui/Table"
import { LongText, Message, Text } from "../ui/Text"
import { ActivateDialog } from "./ActivateDialog"
import { StopShadowDialog } from "./ShadowDialog"

const MAX_ROWS = 50
const NAME_LENGTH = 100
const COLUMNS: Column[] = [
  "Operation",
  "Name",
  "Client",
  ["Count", "number"],
  ["Last seen", "number"],
  "Actual",
  "Shadow",
]

export function Shadow({ list, digest }: { list: PolicyList; digest: string }) {
  const source = usePoll<ShadowReport>("policies/shadow")
  const { name, placements, routes, skipped, classes = [], since = [] } = source.data ?? {}
  const hasAllClasses = since.every((start) => start.age_seconds !== null)
  const withExamples = hasAllClasses ? [placements] : [placements, routes]
  const { shadow_config: config, settings } = list
  const actions = (
    <>
      <Action onClick={() => ask(<StopShadowDialog list={list} />)}>Stop shadowing…</Action>
      {typeof config === "string" && (
        <Action
          primary
          onClick={() =>
            ask(<ActivateDialog list={list} digest={digest} config={config} replaces={settings.version} />)
          }
        >
          Activate the shadow…
        </Action>
      )}
    </>
  )
  return (
    <Card
      title="Shadow report"
      subtitle={name && `How ${name} would have made the decisions since shadowing began.`}
      source={source}
      actions={actions}
    >
      <div class="split">
        {placements && (
          <Agreement name="Placements" tally={placements} hint="None yet. A stream is placed on its first use." />
        )}
        {routes && <Agreement name="Routing decisions" tally={routes} hint="None yet." />}
      </div>
      <Classes classes={classes} />
      <Differences tallies={withExamples.filter((tally) => tally !== undefined)} />
      <div>
        {since.map(({ node, age_seconds: seconds }) => (
          <span class="detail">
            {seconds === null
              ? `Node ${node} reported only totals and examples.`
              : `Node ${node} began to count ${age(seconds * 1000)} ago.`}
          </span>
        ))}
      </div>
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

function Classes({ classes }: { classes: ShadowClass[] }) {
  if (classes.length === 0) return null
  return (
    <>
      <Table label="Differences in routing" columns={COLUMNS}>
        {classes.slice(0, MAX_ROWS).map((row) => (
          <tr>
            <td>{row.operation}</td>
            <td>
              <LongText length={NAME_LENGTH}>{row.name}</LongText>
            </td>
            <td>{row.client ?? "unknown"}</td>
            <td class="number">{count(row.count)}</td>
            <td class="number">{age(row.age_seconds * 1000)} ago</td>
            {[row.decided, row.candidate].map((text) => (
              <td>
                <Text>{text}</Text>
              </td>
            ))}
          </tr>
        ))}
      </Table>
      {classes.length > MAX_ROWS && (
        <span class="detail">
          <Message>{`${plural(classes.length - MAX_ROWS, "more row")}: see \`headwater policy shadow\`.`}</Message>
        </span>
      )}
    </>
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
