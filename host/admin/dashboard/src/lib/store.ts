import { useLayoutEffect, useState } from "preact/hooks"

/** A value that components can subscribe to. */
export class Store<T> {
  readonly listeners = new Set<() => void>()

  constructor(public value: T) {}

  set(value: T) {
    this.value = value
    for (const listener of this.listeners) listener()
  }
}

export function useStore<T>(store: Store<T>): T {
  const [, setSeen] = useState(store.value)
  useLayoutEffect(() => {
    const update = () => setSeen(() => store.value)
    store.listeners.add(update)
    update()
    return () => void store.listeners.delete(update)
  }, [store])
  return store.value
}
