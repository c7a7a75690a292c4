import { change } from "../api/client"
import type { PolicyList, Preview } from "../api/types"
import { Action } from "../ui/action"
import { ask, Confirm } from "../ui/dialog"
import { ActivateDialog } from "./ActivateDialog"
import { NATIVE, type Entry } from "./catalog"
import { ShadowDialog } from "./ShadowDialog"

interface Props {
  list: PolicyList
  entry: Entry
  config: string
  /** The `settings.version` on which `config` is based. */
  replaces: number
  isActive: boolean
  isValid: boolean
  preview: Preview | undefined
}

export function Actions({ list, entry, config, replaces, isActive, isValid, preview }: Props) {
  // Buttons that appear with the first keystroke would move the editor.
  if (isActive && !entry.isConfigurable) return null
  const { digest, stored, isShipped, isAvailable } = entry
  const disabled = isActive || !isAvailable || !isValid
  return (
    <div class="row">
      {stored && !isShipped && digest !== list.active && (
        <Action onClick={() => ask(<RemoveDialog entry={entry} />)}>Remove…</Action>
      )}
      {digest !== NATIVE && (
        <Action disabled={disabled} onClick={() => ask(<ShadowDialog list={list} entry={entry} config={config} />)}>
          Shadow…
        </Action>
      )}
      <Action
        primary
        disabled={disabled}
        onClick={() =>
          ask(<ActivateDialog list={list} digest={digest} config={config} replaces={replaces} preview={preview} />)
        }
      >
        Activate…
      </Action>
    </div>
  )
}

function RemoveDialog({ entry: { name, digest } }: { entry: Entry }) {
  const confirm = async () => {
    await change("DELETE", `policies/${digest}`)
    return `Removed ${name}.`
  }
  return (
    <Confirm title={`Remove ${name}?`} verb="Remove" danger onConfirm={confirm}>
      <p>The cluster deletes the component. To use it again, you must upload it again.</p>
    </Confirm>
  )
}
