// Aborts with reasons. React Native's signals have neither `reason` nor `throwIfAborted`, and it has no `DOMException`.

/** The reasons that such signals have dropped. */
const reasons = new WeakMap<AbortSignal, unknown>()

export function abortError(message: string): Error {
  if ("DOMException" in globalThis) return new DOMException(message, "AbortError")
  return Object.assign(new Error(message), { name: "AbortError" })
}

export function abort(controller: AbortController, reason: unknown): void {
  if (controller.signal.aborted) return
  reasons.set(controller.signal, reason)
  controller.abort(reason)
}

/** Only for a signal that is aborted. */
export function abortReason(signal: AbortSignal | undefined): unknown {
  if (signal?.reason !== undefined) return signal.reason
  return (signal && reasons.get(signal)) ?? abortError("the operation was aborted")
}

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw abortReason(signal)
}
