import { count, plural } from "../lib/format"
import { Blocked, RebalanceButton } from "../placement/Rebalance"
import { Failure, Notice } from "../ui/status"
import { OutageWarnings } from "./Outages"
import type { PreviewState } from "./preview"
import { Verdict } from "./Verdict"
import { Warnings } from "./Warnings"

interface Props {
  preview: PreviewState
  isActive: boolean
  onRefresh: () => void
}

/** What the preview means, and the next step. */
export function Outcome({ preview: { data, error, isCurrent }, isActive, onRefresh }: Props) {
  const refresh = (
    <button type="button" class="quiet" onClick={onRefresh}>
      Refresh
    </button>
  )
  if (error) return <Failure error={error} action={refresh} />
  if (!data || !isCurrent) return <Notice tone="info">Planning…</Notice>

  const { moves, evaluated, streams, rehearsal } = data
  const moving = `${count(moves)} of ${plural(evaluated, "stream")}`
  return (
    <>
      {rehearsal ? <Verdict rehearsal={rehearsal} /> : <Warnings texts={data.warnings} />}
      {moves > 0 ? (
        <Notice tone="info" action={isActive ? <RebalanceButton primary /> : refresh}>
          <strong>{moving} would move.</strong>{" "}
          {isActive
            ? "New streams already follow this policy. Rebalance to move the others."
            : "Those on a permitted node wait for a rebalance after the activation."}
        </Notice>
      ) : (
        <Notice tone={isActive ? "good" : "info"} action={refresh}>
          <strong>No stream would move.</strong>{" "}
          {isActive
            ? "Choose another policy or configuration to see what it would change."
            : "New streams may still be placed differently."}
        </Notice>
      )}
      {evaluated < streams && (
        <Notice tone="info">
          This is a sample of {count(evaluated)} of {plural(streams, "stream")}. All counts refer to the sample.
        </Notice>
      )}
      <OutageWarnings outages={data.outages} />
      <Blocked streams={data.blocked} />
      {data.failures > 0 && <Notice tone="warning">The policy failed for {plural(data.failures, "stream")}.</Notice>}
      <Warnings texts={data.problems} />
    </>
  )
}
