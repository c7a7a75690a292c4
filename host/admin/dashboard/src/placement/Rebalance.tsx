import { useRef } from "preact/hooks"
import { change, request, toApiError } from "../api/client"
import { FAST, usePoll } from "../api/poll"
import type { RebalancePlan, RebalanceProgress } from "../api/types"
import { count, plural, sum } from "../lib/format"
import { Store, useStore } from "../lib/store"
import { Action } from "../ui/action"
import { ask, Confirm } from "../ui/dialog"
import { usePlan } from "../ui/plan"
import { Empty, Failure, Notice } from "../ui/status"
import { Message } from "../ui/Text"
import { Moves } from "./Moves"

/** Counts the rebalances started from this page. One can finish before it is first polled. */
const started = new Store(0)

/** The progress of a rebalance that is running, or that has ended while this view was open. */
export function useRebalance(): RebalanceProgress | undefined {
  const starts = useStore(started)
  const seen = useRef({ starts, running: false })
  const { data } = usePoll<RebalanceProgress>("rebalance", ({ running }) => (running ? FAST : null))
  seen.current.running ||= data?.running === true
  return seen.current.running || starts > seen.current.starts ? data : undefined
}

export function RebalanceButton({ primary }: { primary?: boolean }) {
  return (
    <Action primary={primary} onClick={() => ask(<RebalanceDialog />)}>
      Rebalance…
    </Action>
  )
}

function RebalanceDialog() {
  const dryRun = () => request<RebalancePlan>("POST", "rebalance", { dry_run: true })
  const { plan, error, verify } = usePlan(dryRun, ({ id }) => id)
  const confirm = async () => {
    try {
      const { planned } = await change<RebalancePlan>("POST", "rebalance", { plan: plan?.id })
      started.set(started.value + 1)
      return `Moving ${plural(planned, "stream")}.`
    } catch (refusal) {
      if (toApiError(refusal).status === 409) await verify()
      throw refusal
    }
  }
  return (
    <Confirm title="Rebalance the cluster?" verb="Move streams" disabled={!plan?.planned} onConfirm={confirm}>
      <Failure error={error} />
      {!plan && !error && <Empty>Planning…</Empty>}
      {plan?.planned === 0 && <p>Nothing to move under the active policy.</p>}
      {plan && plan.planned > 0 && (
        <>
          <p>
            A dry run with the active policy moves <strong>{plural(plan.planned, "stream")}</strong>. Each pauses
            briefly while it changes owner.
          </p>
          <Moves moves={plan.moves} total={plan.planned} />
        </>
      )}
      <Blocked streams={plan?.blocked ?? 0} />
    </Confirm>
  )
}

export function Blocked({ streams }: { streams: number }) {
  if (streams === 0) return null
  return <Notice tone="warning">No node is permitted for {plural(streams, "stream")} that must move.</Notice>
}

export function RebalanceStatus({ progress }: { progress: RebalanceProgress | undefined }) {
  if (!progress?.planned) return null
  const { running, planned, done, failed } = progress
  const failures = Object.entries(failed)
  return (
    <div class="progress" role="status">
      <span>
        {running ? "Rebalancing" : "Rebalance finished"}: {count(done)} of {plural(planned, "stream")} moved
      </span>
      <progress aria-label="Rebalance" max={planned} value={done + sum(Object.values(failed))} />
      {failures.map(([reason, streams]) => (
        <Notice tone="warning">
          <Message>{`${plural(streams, "transfer")} failed: ${reason}`}</Message>
        </Notice>
      ))}
    </div>
  )
}
