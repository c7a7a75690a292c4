import { Badge } from "../ui/status"

/** The threshold of the shipped alert. */
const NEAR = 0.9

type Limit = number | null | undefined

/** The used part of a limit, or 0 without one. */
export function share(used: number, limit: Limit): number {
  if (typeof limit !== "number") return 0
  return limit === 0 ? 1 : used / limit
}

/** An amount, with a bar if it has a limit. */
export function Meter({ used, limit, format }: { used: number; limit: Limit; format: (value: number) => string }) {
  if (typeof limit !== "number") return <span class="nowrap">{format(used)}</span>
  const part = share(used, limit)
  const tone = part >= 1 ? "error" : part >= NEAR ? "warning" : undefined
  return (
    <div class={`meter ${tone ?? ""}`}>
      <span class="nowrap">{format(used)}</span> <span class="muted nowrap">of {format(limit)}</span>{" "}
      {tone && <Badge tone={tone}>{part >= 1 ? "Full" : "Near"}</Badge>}
      <div class="track" aria-hidden="true">
        <div style={{ width: `${Math.min(part, 1) * 100}%` }} />
      </div>
    </div>
  )
}
