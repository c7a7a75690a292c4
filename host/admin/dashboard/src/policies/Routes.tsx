import { SLOW, usePoll } from "../api/poll"
import type { PolicyRoutes, RouteDecision } from "../api/types"
import { age, count, plural } from "../lib/format"
import { Card } from "../ui/Card"
import { Badge, Empty } from "../ui/status"
import { type Column, Table } from "../ui/Table"
import { LongText, Message, Text } from "../ui/Text"

const MAX_ROWS = 50
const NAME_LENGTH = 100
const COLUMNS: Column[] = ["Operation", "Name", "Client", ["Count", "number"], ["Last seen", "number"], "Decision"]

/** What `headwater policy routes` lists. */
export function Routes() {
  const source = usePoll<PolicyRoutes>(`policy-routes?limit=${MAX_ROWS}`, SLOW)
  const { decisions = [], total = 0, unmatched_rules: unmatched = [], caveats = [] } = source.data ?? {}

  const notes = unmatched.map(({ line, path }) => `the route for ${path} on line ${line} matches no recorded request`)
  if (total > decisions.length) {
    notes.unshift(`${plural(total - decisions.length, "more row")}: see \`headwater policy routes\``)
  }

  return (
    <Card title="Routing" subtitle="The decisions on each class of requests, rejections first." source={source}>
      {decisions.length === 0 ? (
        <Empty>No request is recorded.</Empty>
      ) : (
        <Table label="Routing decisions" columns={COLUMNS}>
          {decisions.map((decision) => (
            <Row decision={decision} />
          ))}
        </Table>
      )}
      <div>
        {[...notes, ...caveats].map((note) => (
          <span class="detail">
            <Message>{`${note}.`}</Message>
          </span>
        ))}
      </div>
    </Card>
  )
}

function Row({ decision }: { decision: RouteDecision }) {
  const { operation, name, client, action, status, reason, age_seconds: seconds, rule_line: line } = decision
  return (
    <tr>
      <td>{operation}</td>
      <td>
        <LongText length={NAME_LENGTH}>{name}</LongText>
      </td>
      <td>{client ?? "unknown"}</td>
      <td class="number">{decision.count > 0 ? count(decision.count) : "–"}</td>
      <td class="number">{age(seconds * 1000)} ago</td>
      <td>
        {status === null ? action : <Badge tone={decision.current ? "error" : undefined}>{`reject ${status}`}</Badge>}{" "}
        {reason !== null && <Text>{status === null ? `to ${reason}` : reason}</Text>}
        {line !== null && <span class="detail">Route on line {line}</span>}
        {decision.rejected.length > 0 && (
          <span class="detail">
            For example <LongText length={NAME_LENGTH}>{decision.rejected.join(", ")}</LongText>
          </span>
        )}
        {!decision.current && <span class="detail">Before the last activation</span>}
      </td>
    </tr>
  )
}
