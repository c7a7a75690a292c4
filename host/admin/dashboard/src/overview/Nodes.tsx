import type { Resource } from "../api/poll"
import type { Node } from "../api/types"
import { bytes, compact, count, plural, time } from "../lib/format"
import { useSession } from "../shell/session"
import { Action } from "../ui/action"
import { Card } from "../ui/Card"
import { ask } from "../ui/dialog"
import { Badge } from "../ui/status"
import { Table } from "../ui/Table"
import { Message, Text } from "../ui/Text"
import { DrainDialog, UndrainDialog } from "./DrainDialog"
import { nodeStatus } from "./nodeStatus"

export function Nodes({ nodes }: { nodes: Resource<Node[]> }) {
  const all = nodes.data ?? []
  return (
    <Card title="Nodes" source={nodes}>
      <Table
        label="Nodes"
        columns={[
          "Node",
          "State",
          ["Labels", "wide"],
          ["Slots", "number wide"],
          ["Streams", "number"],
          ["Appends/s", "number wide"],
          ["Written", "number wide"],
          ["Memory", "number wide"],
          ["Actions", "controls"],
        ]}
      >
        {all.map((node) => (
          <Row key={node.id} node={node} nodes={all} />
        ))}
      </Table>
    </Card>
  )
}

function Row({ node, nodes }: { node: Node; nodes: Node[] }) {
  const session = useSession()
  const { label, tone, isUp } = nodeStatus(node, session)
  const load = isUp ? node.load : null
  const verb = node.draining ? "Undrain" : "Drain"
  const dialog = node.draining ? <UndrainDialog node={node} /> : <DrainDialog node={node} nodes={nodes} />
  return (
    <tr>
      <th scope="row">
        <span class="nowrap">Node {node.id}</span>
        <span class="detail wide">
          <Text>{node.address ?? ""}</Text>
        </span>
      </th>
      <td>
        <div class="row">
          <Badge tone={tone}>{label}</Badge>
          {session.hasQuorum && isUp && session.cluster.data?.leader === node.id && <Badge>Leader</Badge>}
        </div>
        {node.set_aside && (
          <span class="detail">
            <Message>{`Set aside since ${time(node.set_aside.since)} (${node.set_aside.grade}): ${node.set_aside.message}`}</Message>
          </span>
        )}
        {node.drain?.cannot_move.map(({ reason, streams }) => (
          <span class="detail">
            <Message>{`${plural(streams, "stream")} cannot move: ${reason}`}</Message>
          </span>
        ))}
      </td>
      <td class="wide">
        <div class="row">
          {Object.entries(node.labels).map(([key, value]) => (
            <code>
              <Text>{`${key}=${value}`}</Text>
            </code>
          ))}
        </div>
      </td>
      <td class="number wide">{count(node.slots)}</td>
      <td class="number">{count(node.assigned)}</td>
      <td class="number wide">{load ? compact(load.appends) : "–"}</td>
      <td class="number wide">{load ? `${bytes(load.bytes)}/s` : "–"}</td>
      <td class="number wide">{load ? bytes(load.memory) : "–"}</td>
      <td class="controls">
        {node.state !== "removed" && (
          <Action label={`${verb} node ${node.id}`} onClick={() => ask(dialog)}>
            {verb}…
          </Action>
        )}
      </td>
    </tr>
  )
}
