import type { Problem } from "../api/types"
import { useSession } from "../shell/session"
import { Card } from "../ui/Card"
import { Icon } from "../ui/Icon"
import { Badge, Empty, Notice } from "../ui/status"
import { Message } from "../ui/Text"

export function Problems() {
  const { problems } = useSession()
  if (problems.data?.length === 0 && !problems.error) {
    return (
      <Notice tone="good">
        <strong>No problems.</strong> <span class="muted">The checks of nodes, quorum, store and policy pass.</span>
      </Notice>
    )
  }
  return (
    <Card title="Problems" source={problems}>
      {problems.data?.length === 0 && <Empty>There were none at the last update.</Empty>}
      <ul class="problems scroll">
        {problems.data?.map((problem) => (
          <Item problem={problem} />
        ))}
      </ul>
    </Card>
  )
}

function Item({ problem: { code, severity, node, message, remedy, stale } }: { problem: Problem }) {
  return (
    <li class={severity}>
      <Icon name={severity === "error" ? "error" : "warning"} />
      <div class="grow">
        <p class="strong">
          <span class="unseen">{severity}: </span>
          <Message>{message}</Message>
        </p>
        <p class="muted">
          <Message>{remedy}</Message>
        </p>
      </div>
      <div class="row">
        {stale && (
          <Badge tone="warning" title="This node could not refresh the information">
            Stale
          </Badge>
        )}
        {node !== null && <Badge>Node {node}</Badge>}
        <code class="muted">{code}</code>
      </div>
    </li>
  )
}
