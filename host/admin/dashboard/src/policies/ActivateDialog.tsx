import { useState } from "preact/hooks"
import { change, toApiError } from "../api/client"
import { useRehearsal } from "../api/rehearsal"
import type { Activation, FailureMode, PolicyList, Preview } from "../api/types"
import { count, plural } from "../lib/format"
import { Blocked } from "../placement/Rebalance"
import { Confirm } from "../ui/dialog"
import { Failure, Notice } from "../ui/status"
import { inheritsSettings, nameOf, NATIVE } from "./catalog"
import { ConfigDiff } from "./ConfigDiff"
import { FailureChange } from "./FailureChange"
import { reportLifted } from "./Lifted"
import { OutageWarnings, ProbationWarning } from "./Outages"
import { liftsRule, Verdict } from "./Verdict"

interface Props {
  list: PolicyList
  digest: string
  config: string
  /** The `settings.version` on which the user has based the change. */
  replaces: number
  preview?: Preview
}

export function ActivateDialog({ list, digest, config, replaces, preview }: Props) {
  const name = nameOf(list, digest)
  // The native rule is the way out, so it waits for no rehearsal.
  const isNative = digest === NATIVE
  const active = list.policies.find((policy) => policy.digest === list.active)
  // Unless the user chooses, the node applies its default, which fails closed.
  const [chosenMode, setChosenMode] = useState<FailureMode>()
  const [limit, setLimit] = useState(String((inheritsSettings(list, name) ? active?.rollback_after : null) ?? ""))
  const [probation, setProbation] = useState("")
  const [allowLooser, setAllowLooser] = useState(false)
  const [refusals, setRefusals] = useState(0)

  const settings = { config, on_failure: chosenMode, allow_looser: allowLooser }
  const { rehearsal, error, isCurrent } = useRehearsal(digest, settings, refusals)
  const mode = chosenMode ?? rehearsal?.on_failure
  const isOutdated = (rehearsal?.active_version ?? list.settings.version) !== replaces

  // A forced activation is not rehearsed again, and a rehearsal that fails may stop before it meets a lifted rule.
  const isIncomplete = error !== undefined || (rehearsal !== undefined && rehearsal.remaining > 0)
  const mayLiftUnseen = list.settings.enforced && isIncomplete
  const lifts = rehearsal !== undefined && liftsRule(rehearsal)
  const needsConsent = !isNative && !isOutdated && (allowLooser || lifts || mayLiftUnseen)
  const isBlocked = !isNative && (!isCurrent || (needsConsent && !allowLooser))
  const isForced = !isNative && !isBlocked && !isOutdated && !rehearsal?.passed

  const startOver = (refusal: unknown) => {
    // The verdict and the consent were about a cluster that may have changed.
    if (toApiError(refusal).status === 409) {
      setRefusals(refusals + 1)
      setAllowLooser(false)
    }
    throw refusal
  }
  const confirm = async () => {
    const activation = await change<Activation>("POST", "policies/activate", {
      ...settings,
      digest,
      replaces,
      replaces_nodes: isNative ? undefined : rehearsal?.active_nodes,
      rollback_after: chosenMode === "fallback" ? Number(limit) : undefined,
      check: !isNative && !isForced,
      probation: probation || undefined,
    }).catch(startOver)
    if (isNative) reportLifted(activation)
    return `The active policy is now ${name}.`
  }
  return (
    <Confirm
      title={`Activate ${name}?`}
      verb={isForced ? "Activate anyway" : "Activate"}
      danger={isForced || needsConsent}
      disabled={isBlocked || isOutdated}
      onConfirm={confirm}
    >
      {isOutdated && (
        <Notice tone="error">
          <strong>The active policy or its configuration has changed meanwhile.</strong> Cancel, and review that change
          first.
        </Notice>
      )}
      {rehearsal && !isOutdated && (
        <div class={isCurrent ? "stack" : "stack outdated"}>
          <Verdict rehearsal={rehearsal} title={refusals > 0 ? "The repeated rehearsal" : undefined} />
          <OutageWarnings outages={rehearsal.outages} />
        </div>
      )}
      {!rehearsal && !error && <Notice tone="info">Rehearsing…</Notice>}
      <Failure error={error} />
      {needsConsent && mayLiftUnseen && (
        <Notice tone="warning">
          <strong>It may lift rules that are not listed here</strong>, because the rehearsal has not finished. Check the
          difference below.
        </Notice>
      )}
      {needsConsent && (
        <label class="row strong">
          <input type="checkbox" checked={allowLooser} onChange={() => setAllowLooser(!allowLooser)} />
          Lift these rules
        </label>
      )}
      <p>
        It replaces <strong>{nameOf(list, list.active)}</strong> on all nodes and decides for new streams and requests
        at once. An open stream on a node that it permits stays there until a rebalance.
      </p>
      <ConfigDiff active={list.settings.config} next={config} />
      {preview && (
        <p>
          In the preview, a rebalance moves {count(preview.moves)} of {plural(preview.evaluated, "stream")}.
        </p>
      )}
      <Blocked streams={preview?.blocked ?? 0} />
      {!isNative && (
        <>
          <label class="field">
            Probation: roll back if it cannot place a stream that the present policy can
            <select value={probation} onChange={(event) => setProbation(event.currentTarget.value)}>
              <option value="">No probation</option>
              <option value="5m">For 5 minutes</option>
              <option value="1h">For 1 hour</option>
            </select>
          </label>
          {probation && rehearsal && <ProbationWarning outages={rehearsal.outages} />}
          <label class="field">
            Failure mode
            <select
              value={chosenMode ?? ""}
              onChange={(event) => setChosenMode((event.currentTarget.value || undefined) as FailureMode | undefined)}
            >
              <option value="">Default</option>
              <option value="refuse">Refuse the request with 503</option>
              <option value="fallback">Fall back to the native rule</option>
            </select>
          </label>
          {mode && <FailureChange active={list.settings.on_failure} next={mode} />}
          {mode === "fallback" && (
            <label class="field">
              Roll back after this many failures in a minute
              <input
                type="number"
                min={1}
                max={2 ** 32 - 1}
                placeholder="Never"
                value={limit}
                onInput={(event) => {
                  setLimit(event.currentTarget.value)
                  setChosenMode("fallback")
                }}
              />
            </label>
          )}
        </>
      )}
    </Confirm>
  )
}
