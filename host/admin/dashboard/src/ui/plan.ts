import { useEffect, useState } from "preact/hooks"
import { useTask } from "./action"

/**
 * What a dialog shows of the cluster, from `initial` or else from `load`. Two plans are the same if `essence` gives
 * the same JSON for them.
 */
export function usePlan<T>(load: () => Promise<T>, essence: (plan: T) => unknown, initial?: T) {
  const [plan, setPlan] = useState(initial)
  const { run, error } = useTask()
  useEffect(() => {
    if (initial === undefined) run(() => load().then(setPlan))
  }, [])

  /** Fails if the cluster has changed, and shows the new plan for another confirmation. */
  const verify = async () => {
    if (plan === undefined) return
    const current = await load()
    if (JSON.stringify(essence(current)) === JSON.stringify(essence(plan))) return

    setPlan(current)
    throw new Error("The cluster has changed meanwhile, so nothing was done. Review this again before you confirm.")
  }
  return { plan, error, verify }
}
