// Translates QuickJS's stack traces, which refer to the bundle, to the policy's source files.

/* global HEADWATER_SOURCE_LINES */

/** From `bundle.js`: for each line of the bundle, the columns at which a source line starts, and its `FILE:LINE`. */
const lines = HEADWATER_SOURCE_LINES

/** Yields the calls in the policy's own files, innermost first. Lazy, because a cluster needs only the first. */
export function* frames(error) {
  const stack = typeof error?.stack === "string" ? error.stack : ""
  for (const frame of stack.split("\n")) {
    // "    at NAME (FILE:LINE:COLUMN)". A regular expression would cost far more fuel.
    const [line, column] = frame.slice(0, -1).split(":").slice(-2)
    const spans = lines[Number(line)]
    if (!spans) continue
    const [, source] = spans.findLast(([start]) => start < Number(column)) ?? spans[0]
    yield { name: frame.slice("    at ".length, frame.lastIndexOf(" (")), source }
  }
}
