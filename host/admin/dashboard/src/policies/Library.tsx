import type { PolicyList } from "../api/types"
import { link } from "../lib/route"
import { Action } from "../ui/action"
import { Card } from "../ui/Card"
import { ask } from "../ui/dialog"
import { Icon } from "../ui/Icon"
import { Badge } from "../ui/status"
import { Text } from "../ui/Text"
import type { Entry } from "./catalog"
import { UploadDialog } from "./UploadDialog"

export function Library({
  list,
  entries,
  selected,
}: {
  list: PolicyList
  entries: Entry[]
  selected: Entry | undefined
}) {
  const upload = (
    <Action onClick={() => ask(<UploadDialog />)}>
      <Icon name="upload" /> Upload…
    </Action>
  )
  return (
    <Card title="Try a policy" actions={upload}>
      <ul class="library">
        {entries.map(({ name, digest, description, stored }) => (
          <li key={digest}>
            <a href={link("policies", { policy: digest })} aria-current={digest === selected?.digest}>
              <span class="row">
                <strong class="grow">{name}</strong>
                {digest === list.active && <Badge tone="good">Active</Badge>}
                {digest === list.shadow && <Badge tone="info">Shadow</Badge>}
                {stored?.broken && <Badge tone="error">Broken</Badge>}
              </span>
              <span class="detail">
                <Text>{description}</Text>
              </span>
            </a>
          </li>
        ))}
      </ul>
    </Card>
  )
}
