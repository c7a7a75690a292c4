// The `console` of a JavaScript policy (wit/console). It formats nothing until the host turns printing on.

/** What the host shows of one call. */
const CAPACITY = 16 << 10
const MAX_DEPTH = 4

let printed

export const output = {
  start() {
    printed = ""
    return []
  },
  take: () => printed.slice(0, CAPACITY + 1).toWellFormed(),
}

function inspect(value, depth) {
  if (typeof value === "string") return depth === 0 ? value : JSON.stringify(value)
  if (typeof value === "bigint") return `${value}n`
  if (typeof value === "function") return `[Function ${value.name}]`
  if (value === null || typeof value !== "object") return String(value)
  if (value instanceof globalThis.Error || value instanceof RegExp) return String(value)
  if (value instanceof Date) return String(value.toJSON())
  if (depth === MAX_DEPTH) return "..."
  const nested = (item) => inspect(item, depth + 1)
  if (Array.isArray(value) || ArrayBuffer.isView(value) || value instanceof Set || value instanceof Map) {
    return `[${Array.from(value, nested).join(", ")}]`
  }
  const fields = Object.entries(value).map(([key, item]) => `${key}: ${nested(item)}`)
  return fields.length === 0 ? "{}" : `{ ${fields.join(", ")} }`
}

function log(...values) {
  if (printed === undefined) return
  // The host discards this call's result. Ending it early saves the output of an endless loop.
  if (printed.length > CAPACITY) throw "too much output"
  const [first = "", ...rest] = values.map((value) => inspect(value, 0))
  // Only some of Node's specifiers, because `%c3` and the like occur in stream names.
  const head = typeof values[0] === "string" ? first.replace(/%[sdifjoO]\b/g, (it) => rest.shift() ?? it) : first
  printed += `${[head, ...rest].join(" ")}\n`
}

/** Prints the result of `describe`, which is not called on a cluster. */
export function report(describe) {
  if (printed?.length <= CAPACITY) printed += `${describe()}\n`
}

const methods = { log, debug: log, info: log, warn: log, error: log, trace: log, dir: log, table: log }

export default new Proxy(methods, { get: (known, name) => known[name] ?? (() => {}) })
