import { Fragment, type ComponentChildren, type VNode } from "preact"
import { useEffect, useId, useLayoutEffect, useRef } from "preact/hooks"
import { toApiError } from "../api/client"
import { Store, useStore } from "../lib/store"
import { useTask } from "./action"
import { Failure } from "./status"
import { notify } from "./toast"

const current = new Store<{ key: number; dialog: VNode } | null>(null)
let opened = 0

/** Shows a dialog. Its props are fixed now, so polling cannot change what the user confirms. */
export function ask(dialog: VNode) {
  current.set({ key: ++opened, dialog })
}

export function DialogHost() {
  const shown = useStore(current)
  useLayoutEffect(() => () => current.set(null), [])
  // The browser refocuses the button that opened a dialog, but the action may have removed or disabled it.
  useEffect(() => {
    const main = document.querySelector("main")
    if (shown || !main || opened === 0) return undefined
    const observer = new MutationObserver(() => {
      const focused = document.activeElement
      if (focused === document.body || focused?.matches(":disabled")) main.focus({ preventScroll: true })
    })
    observer.observe(main, { subtree: true, childList: true, attributeFilter: ["disabled"] })
    return () => observer.disconnect()
  }, [shown])
  return shown && <Fragment key={shown.key}>{shown.dialog}</Fragment>
}

interface Props {
  title: string
  /** The text of the confirming button. */
  verb: string
  danger?: boolean
  disabled?: boolean
  /** Performs the action and returns what to tell the user. */
  onConfirm: () => Promise<string>
  children: ComponentChildren
}

export function Confirm({ title, verb, danger, disabled, onConfirm, children }: Props) {
  const dialog = useRef<HTMLDialogElement>(null)
  const id = useId()
  const task = useTask()
  useLayoutEffect(() => dialog.current?.showModal(), [])

  const confirm = async () => {
    try {
      notify(await onConfirm())
      dialog.current?.close()
    } catch (error) {
      // The user may have closed the dialog while waiting.
      if (!dialog.current?.open) notify(toApiError(error).message, "error")
      throw error
    }
  }
  const submit = (event: Event) => {
    event.preventDefault()
    task.run(confirm)
  }
  const forget = () => {
    if (dialog.current) current.set(null)
  }
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={forget}>
      <form class="stack" onSubmit={submit}>
        <h2 id={id}>{title}</h2>
        {children}
        <footer>
          <Failure error={task.error} />
          <button type="button" onClick={() => dialog.current?.close()}>
            {task.busy ? "Close" : "Cancel"}
          </button>
          <button type="submit" class={danger ? "danger" : "primary"} disabled={disabled} aria-busy={task.busy}>
            {verb}
          </button>
        </footer>
      </form>
    </dialog>
  )
}
