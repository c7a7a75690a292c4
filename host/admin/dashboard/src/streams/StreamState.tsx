import type { Stream } from "../api/types"
import { Badge } from "../ui/status"

const OWNERSHIP: Record<string, string> = { unplaced: "Unplaced", placed: "Placed", closed: "Released" }

export function StreamState({ stream }: { stream: Stream }) {
  if (stream.damaged) return <Badge tone="error">Damaged</Badge>
  if (stream.waits_for !== null) return <Badge tone="warning">Recovering</Badge>
  if (stream.transfer) return <Badge tone="info">Moving to {stream.transfer.target}</Badge>
  if (stream.ownership === "opened") return <Badge tone="good">Open</Badge>
  return <Badge>{OWNERSHIP[stream.ownership] ?? stream.ownership}</Badge>
}
