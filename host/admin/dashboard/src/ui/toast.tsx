import { useEffect } from "preact/hooks"
import { Store, useStore } from "../lib/store"
import { Notice } from "./status"
import { Message } from "./Text"

const toast = new Store<{ text: string; tone: "good" | "error" } | null>(null)

/** Reports the outcome of an action. */
export function notify(text: string, tone: "good" | "error" = "good") {
  toast.set({ text, tone })
}

export function Toast() {
  const current = useStore(toast)
  useEffect(() => {
    const timer = setTimeout(() => toast.set(null), current?.tone === "error" ? 15_000 : 5000)
    return () => clearTimeout(timer)
  }, [current])
  return (
    <div class="toast" role="status">
      {current && (
        <Notice tone={current.tone}>
          <Message>{current.text}</Message>
        </Notice>
      )}
    </div>
  )
}
