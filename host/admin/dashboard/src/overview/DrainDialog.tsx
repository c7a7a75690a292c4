import { change } from "../api/client"
import { usePoll } from "../api/poll"
import { useRehearsal } from "../api/rehearsal"
import type { Node, NodeId, Outage, PolicyList } from "../api/types"
import { count, percent, plural } from "../lib/format"
import { Reasons } from "../policies/Outages"
import { Confirm } from "../ui/dialog"
import { Notice } from "../ui/status"
import { Text } from "../ui/Text"

interface Props {
  node: Node
  /** No other node accepts streams. */
  isLast: boolean
}

/** A drain may be the repair of a broken cluster, so it can be confirmed without a plan. */
export function DrainDialog({ node: { id, draining }, isLast }: Props) {
  const verb = draining ? "Undrain" : "Drain"
  const confirm = async () => {
    await change("POST", `nodes/${id}`, { draining: !draining })
    return draining ? `Node ${id} accepts streams again.` : `Draining node ${id}.`
  }
  return (
    <Confirm title={`${verb} node ${id}?`} verb={verb} danger={!draining} onConfirm={confirm}>
      <p>
        {draining
          ? "It accepts streams again and its pending transfers are cancelled. Streams that have left return only in a rebalance."
          : isLast
            ? "No other node accepts streams. Its streams cannot move, and new streams will get 503 until you undrain a node."
            : "Its streams move to the nodes that the policy permits, and it gets no new ones until you undrain it."}
      </p>
      {!draining && <ActivePlan node={id} />}
    </Confirm>
  )
}

function ActivePlan({ node }: { node: NodeId }) {
  const { data, error } = usePoll<PolicyList>("policies", () => null)
  return data ? <RehearsedPlan node={node} policy={data.active} /> : <NoPlan error={error} />
}

function RehearsedPlan({ node, policy }: { node: NodeId; policy: string }) {
  const { rehearsal, error } = useRehearsal(policy, { drain: node })
  const outage = rehearsal?.outages[0]
  return outage ? <Plan outage={outage} /> : <NoPlan error={error} />
}

function NoPlan({ error }: { error: Error | undefined }) {
  if (!error) return <Notice tone="info">Rehearsing…</Notice>
  return (
    <Notice tone="warning">
      Cannot rehearse the drain: <Text>{error.message}</Text>
    </Notice>
  )
}

/** What `headwater drain --dry-run` prints. */
function Plan({ outage }: { outage: Outage }) {
  const { lost, streams, stranded, fallbacks, busiest } = outage
  return (
    <Notice tone={stranded + fallbacks > 0 ? "warning" : "info"}>
      A drain of {lost} would leave {count(stranded)} of {plural(streams, "sampled stream")} without a node.
      {stranded > 0 && ` Those that are open on ${lost} would stay there and block the drain.`}
      {fallbacks > 0 && ` The policy would fail on ${count(fallbacks)}, and the native rule would place them.`}
      {busiest && ` The busiest survivor would be node ${busiest.node} with ${percent(busiest.share)}.`}
      <Reasons outage={outage} />
    </Notice>
  )
}
