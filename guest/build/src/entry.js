// Wraps the exports of a JavaScript policy, so that the host sees uncaught exceptions (wit/exceptions).

import * as module from "POLICY"
import { report } from "./console.mjs"
import { frames } from "./stack.mjs"

export { output } from "./console.mjs"

const policy = { ...module }.default ?? module
let exception

function unavailable(name) {
  return () => {
    throw new Error(`${name} is unavailable, because every node must make the same decision`)
  }
}

// Math.random would return the same sequence in every call, and reading a clock would trap without a message.
Math.random = unavailable("Math.random()")
Date.now = unavailable("Date.now()")
globalThis.performance = { now: unavailable("performance.now()") }
globalThis.Date = new Proxy(Date, {
  apply: unavailable("Date()"),
  construct: (date, values, target) =>
    values.length > 0 ? Reflect.construct(date, values, target) : unavailable("new Date()")(),
})

function find(exported, name) {
  if (typeof policy[exported]?.[name] !== "function") {
    throw new Error(`the policy does not export ${exported}.${name}, which headwater:policy@0.3.0 requires`)
  }
  return policy[exported][name].bind(policy[exported])
}

function printStack(error) {
  report(() => [String(error), ...Array.from(frames(error), (it) => `    at ${it.name} (${it.source})`)].join("\n"))
}

/** After an exception the function returns `placeholder`, which the host discards. */
function guard(exported, name, placeholder, call = find(exported, name)) {
  return (a, b, c, d) => {
    try {
      return call(a, b, c, d)
    } catch (error) {
      printStack(error)
      const [frame] = frames(error)
      const thrower = frame ? `${frame.name} (${frame.source})` : name
      exception ??= `uncaught exception in ${thrower}: ${String(error)}`.toWellFormed()
      return placeholder
    }
  }
}

function optional(exported, name, placeholder) {
  return policy[exported]?.[name] ? guard(exported, name, placeholder) : () => placeholder
}

const prepare = find("configuration", "prepare")
const choose = find("placement", "place")
const here = { tag: "serve-here" }
const emptyReport = { placements: [], routes: [], routesAreComplete: false, errors: [], warnings: [] }

// The bindings trap without a message on a value of the wrong type.
function place(subject, candidates) {
  const verdict = choose(subject, candidates)
  if (typeof verdict?.reason !== "string") throw new TypeError("the verdict's reason is not a string")
  const { tag, val } = verdict.choice
  if (tag === "node" && typeof val !== "bigint") throw new TypeError(`the node id ${val} is not a BigInt`)
  return verdict
}

export const about = { describe: guard("about", "describe", { name: "", version: "", summary: "", needs: {} }) }
export const configuration = {
  prepare(text) {
    try {
      return prepare(text)
    } catch (error) {
      printStack(error)
      throw String(error?.message ?? error).toWellFormed()
    }
  },
  load: guard("configuration", "load"),
}
export const placement = {
  place: guard("placement", "place", { choice: { tag: "refuse" }, reason: "uncaught exception" }, place),
}
export const routing = {
  route: guard("routing", "route", here),
  routeRequest: guard("routing", "routeRequest", here),
}
export const inputs = {
  wants: optional("inputs", "wants", {}),
  groupOf: optional("inputs", "groupOf"),
  setContext: optional("inputs", "setContext"),
  warnings: optional("inputs", "warnings", []),
}
export const streamLabels = {
  wants: optional("streamLabels", "wants", { place: [], route: [] }),
  setLabels: optional("streamLabels", "setLabels"),
}
export const reporting = {
  getReport: optional("reporting", "getReport", emptyReport),
  loadMovesStreams: optional("reporting", "loadMovesStreams", true),
  placementRuleOf: optional("reporting", "placementRuleOf"),
}
export const diagnostics = { panicBuffer: () => [] }
export const exceptions = {
  take() {
    const message = exception
    exception = undefined
    return message
  },
}
