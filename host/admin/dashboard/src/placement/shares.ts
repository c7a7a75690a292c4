import type { Node } from "../api/types"
import { sum } from "../lib/format"

/** A node counts as skewed if it is further than this from its share, and by more than one stream. */
const TOLERANCE = 0.1

export interface Share {
  node: Node
  /** The streams that the node would have if all were spread by slots. */
  share: number
  isSkewed: boolean
}

/** A silent node keeps its share until it is evicted. */
export const takesStreams = (node: Node) =>
  ["registered", "silent"].includes(node.state) && !node.draining && !node.set_aside && node.slots > 0

export function fairShares(nodes: Node[]): Share[] {
  const streams = sum(nodes.map((node) => node.assigned))
  const slots = sum(nodes.filter(takesStreams).map((node) => node.slots))
  return nodes
    .filter((node) => node.state !== "removed")
    .map((node) => {
      const share = takesStreams(node) ? (streams * node.slots) / slots : 0
      return { node, share, isSkewed: Math.abs(node.assigned - share) > Math.max(1, share * TOLERANCE) }
    })
}
