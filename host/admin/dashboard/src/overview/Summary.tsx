import type { ComponentChildren } from "preact"
import type { Resource } from "../api/poll"
import type { Node } from "../api/types"
import { count, isLongId, plural } from "../lib/format"
import { link } from "../lib/route"
import { useSession } from "../shell/session"
import { Staleness } from "../ui/Card"
import { nodeStatus } from "./nodeStatus"

export function Summary({ nodes }: { nodes: Resource<Node[]> }) {
  const session = useSession()
  const { hasQuorum } = session
  const cluster = session.cluster.data
  if (!cluster) return null
  const members = nodes.data?.filter((node) => node.state !== "removed")
  const up = members?.filter((node) => nodeStatus(node, session).isUp).length
  const { streams, policy, transfers } = cluster
  const note = (text: string, source: Resource<unknown> = session.cluster) => {
    if (source.error) return <Staleness source={source} />
    return hasQuorum ? text : "Last known"
  }
  return (
    <dl class="summary card">
      <Figure name="Nodes up" note={hasQuorum ? note(plural(cluster.voters.length, "voter"), nodes) : "No quorum"}>
        {members && hasQuorum ? `${up ?? 0} of ${members.length}` : "Unknown"}
      </Figure>
      <Figure name="Leader" note={hasQuorum ? note(`Term ${cluster.term}`) : "No quorum"}>
        {hasQuorum && cluster.leader !== null ? (
          <span class={isLongId(cluster.leader) ? "long" : undefined}>Node {cluster.leader}</span>
        ) : (
          "Unknown"
        )}
      </Figure>
      <Figure
        name="Streams"
        note={note(`${count(streams.opened)} open${transfers ? `, ${count(transfers)} moving` : ""}`)}
      >
        <a href={link("streams")}>{count(streams.total)}</a>
      </Figure>
      <Figure
        name="Policy"
        note={note(policy.fallbacks ? plural(policy.fallbacks, "fallback") : "Places and routes streams")}
      >
        <a href={link("policies")}>{policy.name}</a>
      </Figure>
    </dl>
  )
}

function Figure({ name, note, children }: { name: string; note: ComponentChildren; children: ComponentChildren }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd class="figure">{children}</dd>
      <dd class="muted">{note}</dd>
    </div>
  )
}
