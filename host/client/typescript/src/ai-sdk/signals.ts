// Ties listeners and controllers to a signal. React Native's `addEventListener` ignores the option `signal`.

/** Calls the listener for each such event, until the signal is aborted. */
export function listen(target: EventTarget | undefined, type: string, listener: () => void, until: AbortSignal): void {
  if (!target || until.aborted) return
  target.addEventListener(type, listener)
  until.addEventListener("abort", () => target.removeEventListener(type, listener))
}

/** Returns a controller that is also aborted by the signal. */
export function childOf(signal: AbortSignal | undefined): AbortController {
  const child = new AbortController()
  if (signal?.aborted) child.abort(signal.reason)
  listen(signal, "abort", () => child.abort(signal?.reason), child.signal)
  return child
}
