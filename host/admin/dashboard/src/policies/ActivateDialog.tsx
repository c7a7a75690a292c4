import { useState } from "preact/hooks"
import { change } from "../api/client"
import { useRehearsal } from "../api/rehearsal"
import type { FailureMode, PolicyList, Preview } from "../api/types"
import { count, plural } from "../lib/format"
import { Blocked } from "../placement/Rebalance"
import { Confirm } from "../ui/dialog"
import { Failure, Notice } from "../ui/status"
import { inheritsSettings, nameOf, NATIVE, type Entry } from "./catalog"
import { OutageWarnings, ProbationWarning } from "./Outages"
import { Verdict } from "./Verdict"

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
  const active = list.policies.find((policy) => policy.digest === list.active)
  const limited = inheritsSettings(list, entry) ? active : entry.stored
  const [limit, setLimit] = useState(String(limited?.rollback_after ?? ""))
  const canFail = digest !== NATIVE
  const [probation, setProbation] = useState("")
  const { rehearsal, error } = useRehearsal(digest, { config, on_failure: onFailure })
  const isForced = canFail && (rehearsal?.passed === false || error !== undefined)
  const confirm = async () => {
    const rollback_after = onFailure === "fallback" && limit ? Number(limit) : 0
    await change("POST", "policies/activate", {
      digest,
      config,
      on_failure: onFailure,
      rollback_after,
      check: canFail && !isForced,
      probation: probation || undefined,
    })
    return `The active policy is now ${name}.`
  }
  return (
    <Confirm
      title={`Activate ${name}?`}
      verb={isForced ? "Activate anyway" : "Activate"}
      danger={isForced}
      disabled={canFail && !rehearsal && !error}
      onConfirm={confirm}
    >
      {rehearsal ? <Verdict rehearsal={rehearsal} /> : !error && <Notice tone="info">Rehearsing…</Notice>}
      {rehearsal && <OutageWarnings outages={rehearsal.outages} />}
      <Failure error={error} />
      <p>
        It replaces <strong>{nameOf(list, list.active)}</strong> on all nodes and decides for new streams and requests
        at once. An open stream stays on its node, even a forbidden one, until a rebalance moves it or it is released.
      </p>
      {preview && (
        <p>
          In the preview, a rebalance moves {count(preview.moves)} of {plural(preview.evaluated, "stream")}.
        </p>
      )}
      <Blocked streams={preview?.blocked ?? 0} />
      {canFail && (
        <label class="field">
          Probation: roll back if it cannot place a stream that the present policy can
          <select value={probation} onChange={(event) => setProbation(event.currentTarget.value)}>
            <option value="">No probation</option>
            <option value="5m">For 5 minutes</option>
            <option value="1h">For 1 hour</option>
          </select>
        </label>
      )}
      {probation && rehearsal && <ProbationWarning outages={rehearsal.outages} />}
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
