import { useEffect, useState } from "preact/hooks"
import { FAST, useRepeated } from "../api/poll"
import { Store } from "../lib/store"
import { follow, isNewest, load, loadEarlier, loadGap, loadLater, type Range, type Start } from "./range"

/** The offset after the last message on the page. */
export const loadedUpTo = new Store<string | undefined>(undefined)

/** What the user last asked for. */
interface Plan {
  /** A new number runs `step`. */
  number: number
  step: (signal: AbortSignal) => Promise<Range>
  /** Shown until `step` is done. */
  shown?: Range
  isLive: boolean
}

/** The loaded messages of a stream from `start`, and the ways to load more. Only the first arguments count. */
export function useRange(stream: string, start: Start) {
  const [plan, setPlan] = useState<Plan>({
    number: 0,
    step: (signal) => load(stream, start, signal),
    isLive: isNewest(start),
  })
  const source = useRepeated<Range>(
    String(plan.number),
    async (signal, known) => (!known ? plan.step(signal) : plan.isLive ? follow(stream, known, signal) : known),
    ({ isClosed }) => (plan.isLive && !isClosed ? FAST : null),
  )
  const range = source.data ?? plan.shown
  useEffect(() => loadedUpTo.set(range?.next), [range?.next])
  const command =
    (step: (stream: string, range: Range, signal: AbortSignal) => Promise<Range>, isLive: boolean) => () =>
      range && setPlan({ number: plan.number + 1, step: (signal) => step(stream, range, signal), shown: range, isLive })
  return {
    range,
    source,
    isLive: plan.isLive,
    loadEarlier: command(loadEarlier, false),
    loadLater: command(loadLater, false),
    loadGap: (gap: string) => command((stream, range, signal) => loadGap(stream, range, gap, signal), false)(),
    follow: command(follow, true),
    pause: command((_, range) => Promise.resolve(range), false),
  }
}
