import type { Resource } from "../api/poll"
import type { Node } from "../api/types"
import { count, percent } from "../lib/format"
import { Columns, Legend } from "../placement/Columns"
import { RebalanceButton, RebalanceStatus, useRebalance } from "../placement/Rebalance"
import { fairShares, type Share } from "../placement/shares"
import { useSession } from "../shell/session"
import { Card } from "../ui/Card"

const LEGEND = [
  { name: "Streams", className: "group-0" },
  { name: "Above its share", className: "excess" },
]

export function Placement({ nodes }: { nodes: Resource<Node[]> }) {
  const { hasQuorum, cluster } = useSession()
  const progress = useRebalance()
  const shares = fairShares(nodes.data ?? [])
  const columns = shares.map(({ node, share, isSkewed }) => {
    const excess = isSkewed ? Math.max(0, node.assigned - Math.round(share)) : 0
    return { id: node.id, share, labels: node.labels, counts: [node.assigned - excess, excess] }
  })
  const policy = cluster.data?.policy.name ?? "native"
  return (
    <Card
      title="Placement"
      subtitle={nodes.data && (hasQuorum ? describe(shares, policy) : "Last known, before the quorum was lost.")}
      source={nodes}
      actions={<RebalanceButton />}
    >
      <RebalanceStatus progress={progress} />
      <Columns label="Streams by node" columns={columns} groups={LEGEND} />
      <Legend groups={LEGEND} hasShare />
    </Card>
  )
}

function describe(shares: Share[], policy: string): string {
  const distance = ({ node, share }: Share) => Math.abs(node.assigned - share)
  const skewed = shares.filter((it) => it.isSkewed).sort((a, b) => distance(b) - distance(a))
  const [worst] = skewed
  if (!worst) return "Even: every node is close to its share by slots."
  const { node, share } = worst
  const summary = `${skewed.length} of ${shares.length} nodes ${skewed.length === 1 ? "is off its" : "are off their"} share.`
  if (share === 0) return `${summary} Node ${node.id} takes no streams but still has ${count(node.assigned)}.`
  const worstCase = `Node ${node.id} is ${percent(distance(worst) / share)} ${node.assigned > share ? "above" : "below"}.`
  const followsSlots = policy === "native" || policy === "least-ratio"
  return `${summary} ${worstCase}${followsSlots ? "" : " The active policy may intend this."}`
}
