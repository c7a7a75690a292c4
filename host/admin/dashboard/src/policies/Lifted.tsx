import type { Activation } from "../api/types"
import { Store, useStore } from "../lib/store"
import { Notice } from "../ui/status"
import { Message } from "../ui/Text"

const latest = new Store<Activation | null>(null)

/** Keeps what a rollback or a return to the native rule has lifted on the page, because a toast is too brief. */
export function reportLifted(activation: Activation) {
  latest.set(activation)
}

/** `version` is that of the active policy. A later activation ends the report. */
export function LiftedReport({ version }: { version: number }) {
  const activation = useStore(latest)
  if (!activation || activation.settings.version < version) return null
  const { lifted, warnings } = activation
  if (lifted.length + warnings.length === 0) return null

  const dismiss = (
    <button type="button" class="quiet" onClick={() => latest.set(null)}>
      Dismiss
    </button>
  )
  return (
    <section aria-label="Lifted rules" aria-live="polite">
      <Notice tone="warning" action={dismiss}>
        <strong>The last change {lifted.length > 0 ? "has" : "may have"} lifted rules.</strong>
        {[...lifted.map((line) => `It ${line}`), ...warnings].map((line) => (
          <p>
            <Message>{line}</Message>
          </p>
        ))}
      </Notice>
    </section>
  )
}
