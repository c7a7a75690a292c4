import { useEffect, useState } from "preact/hooks"
import { request, toApiError } from "./client"
import type { FailureMode, NodeId, Rehearsal } from "./types"

interface RehearsalRequest {
  config?: string
  on_failure?: FailureMode
  drain?: NodeId
}

interface Result {
  rehearsal?: Rehearsal
  error?: Error
}

/** Rehearses a policy on the whole sample, and again whenever an argument changes. */
export function useRehearsal(digest: string, { config, on_failure, drain }: RehearsalRequest): Result {
  const [result, setResult] = useState<Result>({})
  useEffect(() => {
    const controller = new AbortController()
    setResult({})
    request<Rehearsal>("POST", `policies/${digest}/rehearse`, { config, on_failure, drain }, controller.signal).then(
      (rehearsal) => setResult({ rehearsal }),
      (error: unknown) => {
        if (!controller.signal.aborted) setResult({ error: toApiError(error) })
      },
    )
    return () => controller.abort()
  }, [digest, config, on_failure, drain])
  return result
}
