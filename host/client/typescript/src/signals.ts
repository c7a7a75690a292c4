// The reasons of aborts. React Native's signals have neither `reason` nor `throwIfAborted`.

export function abortError(message: string): Error {
  // React Native lacks this too.
  if ("DOMException" in globalThis) return new DOMException(message, "AbortError")
  return Object.assign(new Error(message), { name: "AbortError" })
}

/** Only for a signal that is aborted. */
export function abortReason(signal: AbortSignal | undefined): Error {
  return (signal?.reason === undefined ? abortError("the operation was aborted") : signal.reason) as Error
}

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw abortReason(signal)
}
