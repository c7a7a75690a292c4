import { useEffect, useRef, useState } from "preact/hooks"
import { useStore } from "../lib/store"
import { ApiError, changes, request, toApiError } from "./client"

export const FAST = 2000
export const SLOW = 6000
/** A request that takes longer marks the previous result as stale. */
const LATE = 4000
const TIMEOUT = 15_000

/** The last result of a repeated request. It is stale while there is an `error`. */
export interface Resource<T> {
  data?: T
  /** When `data` arrived. */
  at?: number
  error?: ApiError
}

/** The pause after a result, or null to stop until the next change. */
type Pause<T> = number | ((data: T) => number | null)

/**
 * Repeats `load`, one call at a time and only while the tab is visible. A new `key` starts over; null stops. A new
 * `revision` loads at once, and keeps the result until then.
 */
export function useRepeated<T>(
  key: string | null,
  load: (signal: AbortSignal, previous: T | undefined) => Promise<T>,
  pause: Pause<T>,
  revision?: string,
): Resource<T> {
  const [state, setState] = useState<Resource<T> & { key?: string }>({})
  const latest = useRef({ state, load, pause })
  latest.current = { state, load, pause }
  const changeCount = useStore(changes)

  useEffect(() => {
    if (key === null) return undefined
    const stop = new AbortController()
    const stopped = () => stop.signal.aborted
    let result: Resource<T> = latest.current.state.key === key ? latest.current.state : {}
    let timer: number | undefined

    const publish = (next: Resource<T>) => {
      result = next
      if (!stopped()) setState({ ...next, key })
    }
    const poll = async () => {
      if (stopped()) return
      if (document.hidden) {
        document.addEventListener("visibilitychange", () => void poll(), { once: true, signal: stop.signal })
        return
      }
      const late = setTimeout(() => publish({ ...result, error: new ApiError(0, "the node is slow to respond") }), LATE)
      const { load, pause } = latest.current
      let wait: number | null
      try {
        const data = await load(AbortSignal.any([stop.signal, AbortSignal.timeout(TIMEOUT)]), result.data)
        publish({ data, at: Date.now() })
        wait = typeof pause === "number" ? pause : pause(data)
      } catch (error) {
        publish({ ...result, error: toApiError(error) })
        wait = typeof pause === "number" ? pause : FAST
      }
      clearTimeout(late)
      if (wait !== null) timer = setTimeout(() => void poll(), wait)
    }
    void poll()
    return () => {
      stop.abort()
      clearTimeout(timer)
    }
  }, [key, changeCount, revision])

  return key === null || state.key === key ? state : {}
}

export function usePoll<T>(path: string | null, pause: Pause<T> = FAST): Resource<T> {
  return useRepeated<T>(path, (signal) => request("GET", path ?? "", undefined, signal), pause)
}
