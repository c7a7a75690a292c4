import { useState } from "preact/hooks"
import type { Start } from "./range"

/** Chooses where the messages begin. */
export function Jump({ start, onJump }: { start: Start; onJump: (start: Start) => void }) {
  const given = start.offset === "-1" ? undefined : start.offset
  const [kind, setKind] = useState(given === undefined ? "time" : "offset")
  const [offset, setOffset] = useState(given ?? "")
  const [local, setLocal] = useState(() => toLocal(Date.parse(start.since ?? "") || Date.now()))
  const submit = (event: Event) => {
    event.preventDefault()
    // An offset is often copied from JSON, with its quotes.
    const bare = offset.trim().replace(/^"(.+)"$/, "$1")
    onJump(kind === "time" ? { since: new Date(local).toISOString() } : bare === "now" ? {} : { offset: bare })
  }
  return (
    <>
      <button type="button" onClick={() => onJump({ offset: "-1" })}>
        Oldest
      </button>
      <button type="button" onClick={() => onJump({})}>
        Newest
      </button>
      <form class="row jump" onSubmit={submit}>
        <select aria-label="Jump to" value={kind} onChange={(event) => setKind(event.currentTarget.value)}>
          <option value="time">Time</option>
          <option value="offset">Offset</option>
        </select>
        {kind === "time" ? (
          <input
            key="time"
            type="datetime-local"
            aria-label="Local time"
            title="Local time"
            step={1}
            min="1970-01-02T00:00:00"
            max="9999-01-01T00:00:00"
            required
            value={local}
            onInput={(event) => setLocal(event.currentTarget.value)}
          />
        ) : (
          <input
            key="offset"
            type="text"
            class="mono"
            aria-label="Offset"
            placeholder="Stream-Next-Offset"
            spellcheck={false}
            autocapitalize="off"
            pattern=".*\S.*"
            required
            value={offset}
            onInput={(event) => setOffset(event.currentTarget.value)}
          />
        )}
        <button>Go</button>
      </form>
    </>
  )
}

/** The value of a `datetime-local` input. */
function toLocal(milliseconds: number): string {
  return new Date(milliseconds - new Date(milliseconds).getTimezoneOffset() * 60_000).toISOString().slice(0, 19)
}
