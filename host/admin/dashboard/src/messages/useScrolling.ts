import { useLayoutEffect, useRef } from "preact/hooks"

/** The distance from the end, in pixels, within which the list keeps the newest message in view. */
const NEAR_END = 24

/** Scrolls the list of messages when its `rows` change, and moves between them with the arrow keys. */
export function useScrolling(rows: unknown, isLive: boolean) {
  const ref = useRef<HTMLDivElement>(null)
  const isAtEnd = useRef(true)
  /** A row, and where it was in the box before more rows were loaded. */
  const anchor = useRef<{ row: HTMLElement; top: number }>(null)
  const all = (selector: string) => [...(ref.current?.querySelectorAll<HTMLElement>(selector) ?? [])]
  const endsBelowTop = (element: HTMLElement) =>
    element.offsetTop + element.offsetHeight > (ref.current?.scrollTop ?? 0)

  const toEnd = () => {
    isAtEnd.current = true
    anchor.current = null
    ref.current?.scrollTo({ top: ref.current.scrollHeight })
  }
  /** Keeps a row in its place at the next change. The last has the index -1. */
  const hold = (index: number) => {
    const row = all("li").at(index)
    anchor.current = row ? { row, top: row.offsetTop - (ref.current?.scrollTop ?? 0) } : null
  }
  useLayoutEffect(() => {
    const held = anchor.current
    anchor.current = null
    if (held?.row.isConnected) ref.current?.scrollTo({ top: held.row.offsetTop - held.top })
    else if (isLive && isAtEnd.current) toEnd()
  }, [rows])

  const onScroll = () => {
    const { scrollHeight = 0, scrollTop = 0, clientHeight = 0 } = ref.current ?? {}
    isAtEnd.current = scrollHeight - scrollTop - clientHeight < NEAR_END
  }
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key]
    if (step === undefined) return
    const items = all("li")
    const current = items.findIndex((item) => item.firstChild === event.target)
    const item = event.target === ref.current ? items.find(endsBelowTop) : current >= 0 && items[current + step]
    if (!item) return
    event.preventDefault()
    item.querySelector("button")?.focus()
  }
  return { box: { ref, onScroll, onKeyDown }, toEnd, hold }
}
