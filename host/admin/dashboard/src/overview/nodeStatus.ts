import type { Node } from "../api/types"
import { capitalize } from "../lib/format"
import type { Session } from "../shell/session"
import type { Tone } from "../ui/status"

export interface NodeStatus {
  label: string
  tone?: Tone
  isUp: boolean
}

/** Combines a node's state in the metadata, which can be out of date, with the diagnosis. */
export function nodeStatus(node: Node, { cluster, problems, hasQuorum }: Session): NodeStatus {
  const has = (code: string) => problems.data?.some((problem) => problem.code === code && problem.node === node.id)
  if (has("node_unreachable")) return { label: "Unreachable", tone: "error", isUp: false }
  if (!hasQuorum) {
    const isSelf = node.id === cluster.data?.node
    return isSelf ? { label: "No quorum", tone: "warning", isUp: false } : { label: "Unknown", isUp: false }
  }
  if (has("node_partitioned")) return { label: "Partitioned", tone: "error", isUp: false }
  if (has("node_not_serving")) return { label: "Not serving", tone: "error", isUp: false }
  switch (node.state) {
    case "registered":
      if (node.set_aside) return { label: "Set aside", tone: "warning", isUp: true }
      return { label: "Up", tone: "good", isUp: true }
    case "draining":
      return { label: node.drain?.done ? "Drained" : "Draining", tone: "info", isUp: true }
    case "stopping":
      return { label: "Stopping", tone: "warning", isUp: true }
    case "silent":
      return { label: "Unresponsive", tone: "error", isUp: false }
    case "evicted":
      return { label: "Down", tone: "error", isUp: false }
    default:
      return { label: capitalize(node.state), isUp: false }
  }
}
