// Aborts in a page. React Native's signals have no `reason` and no `throwIfAborted`, and its listeners no `signal`.

/** The SDK knows an abort by this name. React Native has no `DOMException`. */
export function abortError(message: string): Error {
  if (typeof DOMException === "function") return new DOMException(message, "AbortError")
  return Object.assign(new Error(message), { name: "AbortError" })
}

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw (signal.reason as Error | undefined) ?? abortError("The request was aborted.")
}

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
