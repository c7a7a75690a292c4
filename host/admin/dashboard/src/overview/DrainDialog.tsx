import { change, request } from "../api/client"
import { rehearse, type RehearsalResult } from "../api/rehearsal"
import type { Node, NodeId, Outage, PolicyList } from "../api/types"
import { count, percent, plural } from "../lib/format"
import { Reasons } from "../policies/Outages"
import { Confirm } from "../ui/dialog"
import { usePlan } from "../ui/plan"
import { Notice } from "../ui/status"
import { Text } from "../ui/Text"

interface Props {
  node: Node
  nodes: Node[]
}

const acceptsStreams = ({ state, slots, set_aside }: Node) => state === "registered" && slots > 0 && !set_aside

interface Drain extends RehearsalResult {
  nodes: Node[]
  version: number
}

async function planDrain(node: NodeId): Promise<Drain> {
  const [nodes, list] = await Promise.all([request<Node[]>("GET", "nodes"), request<PolicyList>("GET", "policies")])
  return { nodes, version: list.settings.version, ...(await rehearse(list.active, { drain: node })) }
}

/** The counts are left out, because they change whenever a stream comes or goes. */
function essence({ nodes, version, rehearsal }: Drain) {
  const targets = nodes.filter(acceptsStreams).map(({ id, slots, labels }) => [id, slots, labels])
  const outage = rehearsal?.outages[0]
  return [targets, version, outage && [outage.stranded > 0, outage.fallbacks > 0]]
}

export function UndrainDialog({ node: { id } }: { node: Node }) {
  const confirm = async () => {
    await change("POST", `nodes/${id}`, { draining: false })
    return `Node ${id} accepts streams again.`
  }
  return (
    <Confirm title={`Undrain node ${id}?`} verb="Undrain" onConfirm={confirm}>
      <p>
        It accepts streams again and its pending transfers are cancelled. Streams that have left return only in a
        rebalance.
      </p>
    </Confirm>
  )
}

/** A drain may be the repair of a broken cluster, so it can be confirmed without a plan. */
export function DrainDialog({ node: { id }, nodes }: Props) {
  const { plan, error, verify } = usePlan(() => planDrain(id), essence)
  const isLast = (plan?.nodes ?? nodes).filter(acceptsStreams).every((other) => other.id === id)
  const outage = plan?.rehearsal?.outages[0]

  const confirm = async () => {
    await verify()
    await change("POST", `nodes/${id}`, { draining: true })
    return `Draining node ${id}.`
  }
  return (
    <Confirm title={`Drain node ${id}?`} verb="Drain" danger onConfirm={confirm}>
      <p>
        {isLast
          ? "No other node accepts streams. Its streams cannot move, and new streams will get 503 until you undrain a node."
          : "Its streams move to the nodes that the policy permits, and it gets no new ones until you undrain it."}
      </p>
      {outage ? <Plan outage={outage} /> : <NoPlan error={error ?? plan?.error} />}
    </Confirm>
  )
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
