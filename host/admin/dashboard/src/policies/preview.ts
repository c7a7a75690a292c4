import { useEffect, useRef, useState } from "preact/hooks"
import { request, toApiError, type ApiError } from "../api/client"
import type { Preview } from "../api/types"

const TYPING_PAUSE = 400

export interface PreviewState {
  /** The last successful preview. It is kept while the next one loads, so that the picture can animate. */
  data?: Preview
  error?: ApiError
  /** Whether `data` or `error` belongs to the present policy, configuration and active version. */
  isCurrent: boolean
}

/**
 * Previews a policy, and again whenever an argument changes. `version` is that of the active policy. A preview runs the
 * planner, so it is not polled, and the next one waits for the previous.
 */
export function usePreview(digest: string | null, config: string, version: number, revision: string): PreviewState {
  const [state, setState] = useState<{ input?: string; data?: Preview; error?: ApiError }>({})
  const queue = useRef(Promise.resolve())
  const input = JSON.stringify([digest, config, version])
  const wanted = useRef(input)
  wanted.current = input

  useEffect(() => {
    if (digest === null) return undefined
    let isSuperseded = false
    const load = async () => {
      if (isSuperseded) return
      const result = await request<Preview>(
        "POST",
        `policies/${digest}/preview`,
        { config },
        AbortSignal.timeout(90_000),
      ).then(
        (data) => ({ data }),
        (error: unknown) => ({ error: toApiError(error) }),
      )
      if (wanted.current === input) setState(({ data }) => ({ input, data, ...result }))
    }
    const timer = setTimeout(() => (queue.current = queue.current.then(load)), state.input ? TYPING_PAUSE : 0)
    return () => {
      isSuperseded = true
      clearTimeout(timer)
    }
  }, [input, revision])

  const isCurrent = state.input === input
  return { data: state.data, error: isCurrent ? state.error : undefined, isCurrent }
}

/** Whether the policy rejected its configuration, as opposed to the preview failing. */
export const isRejection = (error: ApiError | undefined) =>
  error !== undefined && [400, 413, 422].includes(error.status)
