import type { Move } from "../api/types"
import { count } from "../lib/format"
import { Table } from "../ui/Table"
import { Text } from "../ui/Text"

const MAX_ROWS = 100

export function Moves({ moves, total }: { moves: Move[]; total: number }) {
  const shown = moves.slice(0, MAX_ROWS)
  return (
    <div class="moves">
      <Table label="Transfers" columns={["Stream", "Node", ["Reason", "wide"]]}>
        {shown.map(({ stream, from, to, reason }) => (
          <tr>
            <td class="mono">
              <Text>{stream}</Text>
            </td>
            <td class="nowrap">
              {from} → {to}
            </td>
            <td class="muted wide reason" title={reason ?? undefined}>
              <Text>{reason ?? "–"}</Text>
            </td>
          </tr>
        ))}
        {total > shown.length && (
          <tr>
            <td class="muted" colSpan={3}>
              and {count(total - shown.length)} more
            </td>
          </tr>
        )}
      </Table>
    </div>
  )
}
