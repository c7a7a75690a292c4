import { useState } from "preact/hooks"
import { change, toApiError } from "../api/client"
import { usePoll } from "../api/poll"
import type { Node, NodeId, Stream } from "../api/types"
import { plural } from "../lib/format"
import { Pending } from "../ui/Card"
import { Confirm } from "../ui/dialog"
import { Notice } from "../ui/status"
import { Text } from "../ui/Text"

export function TransferDialog({ stream }: { stream: Stream }) {
  const nodes = usePoll<Node[]>("nodes", () => null)
  const targets = nodes.data?.filter(
    (node) => node.state === "registered" && !node.set_aside && node.id !== stream.owner,
  )
  const [chosen, setChosen] = useState<NodeId>()
  const [forbidden, setForbidden] = useState<NodeId>()
  const [isForced, setForced] = useState(false)
  const to = chosen ?? targets?.[0]?.id
  const canForce = to !== undefined && to === forbidden

  const confirm = async () => {
    try {
      await change("POST", "transfer", { stream: stream.name, to, force: canForce && isForced })
    } catch (error) {
      if (toApiError(error).message.startsWith("the policy forbids")) setForbidden(to)
      throw error
    }
    return `Transferring ${stream.name} to node ${String(to)}.`
  }
  return (
    <Confirm title="Transfer this stream?" verb="Transfer" disabled={to === undefined} onConfirm={confirm}>
      <p>
        <code>
          <Text>{stream.name}</Text>
        </code>{" "}
        pauses briefly while it changes owner. No data is copied.
      </p>
      {!targets && <Pending source={nodes} />}
      {targets?.length === 0 && <Notice tone="warning">No other node accepts streams.</Notice>}
      {to !== undefined && (
        <label class="field">
          Target node
          <select value={to} onChange={(event) => setChosen(targets?.[event.currentTarget.selectedIndex]?.id)}>
            {targets?.map(({ id, assigned }) => (
              <option value={id}>{`Node ${id} (${plural(assigned, "stream")})`}</option>
            ))}
          </select>
        </label>
      )}
      {canForce && (
        <label class="row">
          <input type="checkbox" checked={isForced} onChange={(event) => setForced(event.currentTarget.checked)} />
          Force the transfer against the policy
        </label>
      )}
    </Confirm>
  )
}
