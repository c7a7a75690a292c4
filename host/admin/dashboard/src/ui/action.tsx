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

/** A button that needs the operator role. */
export function Action({ onClick, primary, disabled, label, children }: Props) {
  const { isOperator } = useSession()
  return (
    <button
      type="button"
      class={primary ? "action primary" : "action"}
      disabled={!isOperator || disabled}
      title={isOperator ? undefined : "Requires the operator's token"}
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
