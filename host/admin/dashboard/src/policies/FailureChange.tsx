import type { FailureMode } from "../api/types"
import { Notice } from "../ui/status"

export const FAILURE_EFFECTS: Record<FailureMode, string> = {
  fallback: "the native rule decides",
  refuse: "the request is refused with 503",
}

/** What a failure of the next policy does, and whether that is a change. */
export function FailureChange({ active, next }: { active: FailureMode; next: FailureMode }) {
  const effect = `If the policy fails, ${FAILURE_EFFECTS[next]}`
  if (next === active) return <p>{effect}, as now.</p>
  return (
    <Notice tone={next === "refuse" ? "info" : "warning"}>
      <strong>
        The failure mode changes from {active} to {next}.
      </strong>{" "}
      {effect}.
    </Notice>
  )
}
