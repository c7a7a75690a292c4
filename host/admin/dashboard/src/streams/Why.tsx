import type { Decision, Explanation, NodeId } from "../api/types"
import { time } from "../lib/format"
import { Card } from "../ui/Card"
import { Notice } from "../ui/status"
import { Text } from "../ui/Text"

const TRIGGERS: Record<string, string> = {
  "first-use": "on its first use",
  failover: "after its owner failed",
  revival: "when it was needed again",
  drain: "during a drain",
  shutdown: "when its owner shut down",
  rebalance: "in a rebalance",
  forced: "against the policy",
}

const because = ({ reason }: Decision) => (reason ? `: ${reason}` : ".")

function describe(decision: Decision): string {
  const { by, node, policy, trigger } = decision
  if (by === "receiver") return `Node ${node} opened it without the policy, because it received the request.`
  const who = by === "operator" ? "An operator" : by === "native" ? "The native rule" : `The policy ${policy}`
  const parts = [who, node === null ? "refused it" : `chose node ${node}`, TRIGGERS[trigger]]
  return parts.filter(Boolean).join(" ") + because(decision)
}

function forecast(now: Decision, owner: NodeId | null): string {
  if (now.node === null) return `Now ${now.policy} would refuse it${because(now)}`
  return `Now ${now.policy} would ${now.node === owner ? "keep it on" : "choose"} node ${now.node}${because(now)}`
}

export function Why({ explanation: { stream, chosen, history, now, violation } }: { explanation: Explanation }) {
  const unrecorded =
    stream.ownership === "unplaced" ? "It gets a node when it is first used." : "No decision is recorded."
  const others = history.filter(({ index }) => index !== chosen?.index)
  return (
    <Card title="Why it is here">
      <div>
        <p class="strong">
          <Text>{chosen ? describe(chosen.decision) : unrecorded}</Text>
        </p>
        <p class="muted">
          {chosen && `Decided at ${time(chosen.at_ms)}. `}
          {now && <Text>{forecast(now, stream.owner)}</Text>}
        </p>
      </div>
      {violation !== null && (
        <Notice tone="warning">
          The active policy forbids this node: <Text>{violation}</Text>
        </Notice>
      )}
      {others.length > 0 && (
        <ol class="feed" aria-label="Other decisions">
          {others.toReversed().map(({ at_ms, decision }) => (
            <li>
              <time>{time(at_ms)}</time>
              <Text>{describe(decision)}</Text>
            </li>
          ))}
        </ol>
      )}
    </Card>
  )
}
