import { useEffect, useState } from "preact/hooks"
import { request, toApiError } from "./client"
import type { FailureMode, NodeId, Rehearsal } from "./types"

interface RehearsalRequest {
  config?: string
  on_failure?: FailureMode
  allow_looser?: boolean
  drain?: NodeId
}

interface Result {
  rehearsal?: Rehearsal
  error?: Error
}

/** Rehearses a policy on the whole sample, and again whenever an argument changes. The last result stays until then. */
export function useRehearsal(digest: string, body: RehearsalRequest): Result & { isCurrent: boolean } {
  const [result, setResult] = useState<Result & { input?: string }>({})
  const input = JSON.stringify([digest, body])
  useEffect(() => {
    const controller = new AbortController()
    request<Rehearsal>("POST", `policies/${digest}/rehearse`, body, controller.signal).then(
      (rehearsal) => setResult({ input, rehearsal }),
      (error: unknown) => {
        if (!controller.signal.aborted) setResult({ input, error: toApiError(error) })
      },
    )
    return () => controller.abort()
  }, [input])
  return { ...result, isCurrent: result.input === input }
}
