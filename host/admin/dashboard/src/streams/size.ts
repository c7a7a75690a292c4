import type { Stream } from "../api/types"
import { bytes } from "../lib/format"

/** The bytes that a client can read. For an open stream without its `tail`, that is a minimum. */
export function size({ start, end, tail, ownership, eof }: Stream): string {
  const isExact = typeof tail === "number" || ownership !== "opened" || eof
  return (isExact ? "" : "≥ ") + bytes(Math.max(start, end, tail ?? 0) - start)
}
