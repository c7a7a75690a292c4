import { useEffect, useState } from "preact/hooks"
import { request, toApiError } from "./client"
import type { FailureMode, NodeId, Rehearsal } from "./types"

interface RehearsalRequest {
  config?: string
  on_failure?: FailureMode
  allow_looser?: boolean
  drain?: NodeId
}

export interface RehearsalResult {
  rehearsal?: Rehearsal
  error?: Error
}

/** Rehearses a policy on the whole sample. */
export function rehearse(digest: string, body: RehearsalRequest, signal?: AbortSignal): Promise<RehearsalResult> {
  return request<Rehearsal>("POST", `policies/${digest}/rehearse`, body, signal).then(
    (rehearsal) => ({ rehearsal }),
    (error: unknown) => ({ error: toApiError(error) }),
  )
}

/** Rehearses again whenever an argument changes. The last result stays until then, unless `attempt` has changed. */
export function useRehearsal(
  digest: string,
  body: RehearsalRequest,
  attempt: number,
): RehearsalResult & { isCurrent: boolean } {
  const [result, setResult] = useState<RehearsalResult & { input?: string; attempt?: number }>({})
  const input = JSON.stringify([digest, body])
  useEffect(() => {
    const controller = new AbortController()
    void rehearse(digest, body, controller.signal).then((outcome) => {
      if (!controller.signal.aborted) setResult({ ...outcome, input, attempt })
    })
    return () => controller.abort()
  }, [input, attempt])
  return result.attempt === attempt ? { ...result, isCurrent: result.input === input } : { isCurrent: false }
}
