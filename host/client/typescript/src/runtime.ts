// What differs between the runtimes of JavaScript.

/** In workerd and Vercel's edge runtime, a request must not use the I/O of another. */
export const ISOLATES_REQUESTS = "WebSocketPair" in globalThis || "EdgeRuntime" in globalThis

const { setImmediate } = (ISOLATES_REQUESTS ? {} : globalThis) as { setImmediate?: (callback: () => void) => void }

/** If false, `afterTurn` waits only for the current microtasks. A timer would take milliseconds. */
export const HAS_TURNS = setImmediate !== undefined

/** Calls back once the event loop has handled the events that are ready. */
export function afterTurn(callback: () => void): void {
  if (setImmediate) setImmediate(callback)
  else queueMicrotask(callback)
}
