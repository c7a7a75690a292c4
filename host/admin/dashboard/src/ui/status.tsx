import type { ComponentChildren } from "preact"
import { useEffect, useState } from "preact/hooks"
import { age } from "../lib/format"
import { Icon } from "./Icon"
import { Message } from "./Text"

export type Tone = "good" | "info" | "warning" | "error"

export function Badge({ tone, title, children }: { tone?: Tone; title?: string; children: ComponentChildren }) {
  return (
    <span class={`badge ${tone ?? ""}`} title={title}>
      {children}
    </span>
  )
}

export function Notice({
  tone,
  action,
  children,
}: {
  tone: Tone
  action?: ComponentChildren
  children: ComponentChildren
}) {
  return (
    <div class={`notice ${tone}`} role={tone === "error" ? "alert" : undefined}>
      <Icon name={tone} />
      <div class="grow">{children}</div>
      {action}
    </div>
  )
}

export function Failure({ error, action }: { error: Error | undefined; action?: ComponentChildren }) {
  if (!error) return null
  return (
    <Notice tone="error" action={action}>
      <span class="verbatim">
        <Message>{error.message}</Message>
      </span>
    </Notice>
  )
}

export function Empty({ children }: { children: ComponentChildren }) {
  return <p class="empty">{children}</p>
}

/** The time since `since`, kept up to date. */
export function Age({ since }: { since: number }) {
  const [now, setNow] = useState(Date.now)
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000)
    return () => clearInterval(timer)
  }, [])
  // Keeps screen readers from announcing every second.
  return <span aria-live="off">{age(now - since)}</span>
}
