import type { ComponentChildren } from "preact"
import { useState } from "preact/hooks"
import { toApiError, type ApiError } from "../api/client"
import { useSession } from "../shell/session"

interface Props {
  onClick: () => void
  primary?: boolean
  disabled?: boolean
  /** The accessible name, if the text alone is ambiguous. */
  label?: string
  children: ComponentChildren
}

/** A button that needs the operator role and a quorum. */
export function Action({ onClick, primary, disabled, label, children }: Props) {
  const { isOperator, hasQuorum } = useSession()
  const obstacle = !isOperator ? "Requires the operator's token" : !hasQuorum ? "Requires a quorum" : undefined
  return (
    <button
      type="button"
      class={primary ? "action primary" : "action"}
      disabled={obstacle !== undefined || disabled}
      title={obstacle}
      aria-label={label}
      onClick={onClick}
    >
      {children}
    </button>
  )
}

/** Runs one task at a time and keeps its error. */
export function useTask() {
  const [state, setState] = useState<{ busy: boolean; error?: ApiError }>({ busy: false })
  const run = (task: () => Promise<unknown>) => {
    if (state.busy) return
    setState({ busy: true })
    task().then(
      () => setState({ busy: false }),
      (error: unknown) => setState({ busy: false, error: toApiError(error) }),
    )
  }
  return { ...state, run }
}
