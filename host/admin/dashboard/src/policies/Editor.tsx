import { useSession } from "../shell/session"
import { Action } from "../ui/action"
import { Card } from "../ui/Card"
import { Badge } from "../ui/status"

interface Props {
  config: string
  /** The configuration in use. Empty unless the policy is active. */
  saved: string
  example: string | undefined
  isRejected: boolean
  isAccepted: boolean
  /** `undefined` discards the draft. */
  onChange: (config: string | undefined) => void
}

export function Editor({ config, saved, example, isRejected, isAccepted, onChange }: Props) {
  const { isOperator } = useSession()
  const actions = (
    <>
      {isRejected ? <Badge tone="error">Invalid</Badge> : isAccepted && <Badge tone="good">Valid</Badge>}
      {example !== undefined && example !== config && <Action onClick={() => onChange(example)}>Use example</Action>}
      {saved !== "" && config !== saved && <Action onClick={() => onChange(undefined)}>Revert</Action>}
    </>
  )
  return (
    <Card
      title="Configuration"
      subtitle={config === example && "An example from your prefixes and labels. Edit it."}
      actions={actions}
    >
      <textarea
        class="mono"
        aria-label="Configuration text"
        aria-invalid={isRejected}
        placeholder="Empty. The policy defines the format."
        rows={12}
        wrap="off"
        spellcheck={false}
        autocapitalize="off"
        readOnly={!isOperator}
        value={config}
        onInput={(event) => onChange(event.currentTarget.value)}
      />
    </Card>
  )
}
