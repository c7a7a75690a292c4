import { useState } from "preact/hooks"
import { change } from "../api/client"
import type { FailureMode, PolicyList, Preview } from "../api/types"
import { count, plural } from "../lib/format"
import { Blocked } from "../placement/Rebalance"
import { Confirm } from "../ui/dialog"
import { inheritsSettings, nameOf, NATIVE, type Entry } from "./catalog"
import { Warnings } from "./Warnings"

interface Props {
  list: PolicyList
  entry: Entry
  config: string
  preview: Preview | undefined
}

export function ActivateDialog({ list, entry, config, preview }: Props) {
  const { name, digest } = entry
  const [onFailure, setOnFailure] = useState<FailureMode>(
    inheritsSettings(list, entry) ? list.settings.on_failure : "fallback",
  )
  const [limit, setLimit] = useState(String(entry.stored?.rollback_after ?? ""))
  const canFail = digest !== NATIVE
  const confirm = async () => {
    const rollback_after = onFailure === "fallback" && limit ? Number(limit) : undefined
    await change("POST", "policies/activate", { digest, config, on_failure: onFailure, rollback_after })
    return `The active policy is now ${name}.`
  }
  return (
    <Confirm title={`Activate ${name}?`} verb="Activate" onConfirm={confirm}>
      <p>
        It replaces <strong>{nameOf(list, list.active)}</strong> on all nodes and decides for new streams and requests
        at once. Existing streams stay until a rebalance, unless automatic rebalancing is on or the policy forbids their
        node.
      </p>
      {preview && (
        <p>
          In the preview, a rebalance moves {count(preview.moves)} of {plural(preview.evaluated, "stream")}.
        </p>
      )}
      <Blocked streams={preview?.blocked ?? 0} />
      <Warnings texts={preview?.warnings ?? []} />
      {canFail && (
        <label class="field">
          If the policy fails
          <select value={onFailure} onChange={(event) => setOnFailure(event.currentTarget.value as FailureMode)}>
            <option value="fallback">Let the native rule decide</option>
            <option value="refuse">Refuse the stream with 503</option>
          </select>
        </label>
      )}
      {canFail && onFailure === "fallback" && (
        <label class="field">
          Roll back after this many failures in a minute
          <input
            type="number"
            min={1}
            max={2 ** 32 - 1}
            placeholder="Never"
            value={limit}
            onInput={(event) => setLimit(event.currentTarget.value)}
          />
        </label>
      )}
    </Confirm>
  )
}
