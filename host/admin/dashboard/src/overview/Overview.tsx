import { usePoll } from "../api/poll"
import type { Node } from "../api/types"
import { Events } from "./Events"
import { Nodes } from "./Nodes"
import { Placement } from "./Placement"
import { Problems } from "./Problems"
import { Summary } from "./Summary"
import { Traffic } from "./Traffic"

export function Overview() {
  const all = usePoll<Node[]>("nodes")
  const nodes = { ...all, data: all.data?.filter((node) => !node.departed) }
  return (
    <>
      <Problems />
      <Summary nodes={nodes} />
      <Traffic />
      <div class="split major">
        <Placement nodes={nodes} />
        <Events />
      </div>
      <Nodes nodes={nodes} />
    </>
  )
}
