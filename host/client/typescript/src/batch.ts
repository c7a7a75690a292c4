// One request to `{root}/__ds/appends`, which stands for the requests of several streams.

import { badResponse, HeadwaterError, parseJson } from "./errors.js"
import { Attempt, type Call, type Http } from "./http.js"
import { isOutage } from "./retry.js"
import type { Target } from "./routes.js"

/** The server takes 1,000 entries and 1 MiB. A character has up to three bytes, and the last entry may overshoot. */
const MOST_ENTRIES = 1000
const MOST_CHARACTERS = 320_000
/** An upper bound for the headers and the syntax of an entry. */
const ENTRY_OVERHEAD = 300
const ACTION = "send a batch"

/** A line of the response. */
export interface Result {
  index: number
  status: number
  headers?: Record<string, string>
  problem?: unknown
}

export interface Entry {
  /** The stream's path. That of the call differs for a renewal. */
  path: string
  call: Call
  /** Without a result, the request may or may not have had its effect. */
  settle: (result?: Result) => void
}

/** Returns the deepest directory that contains all streams, with a slash at its end. */
function sharedDirectory(entries: Entry[]): string {
  let directory = entries[0]?.path.replace(/[^/]+$/, "") ?? "/"
  for (const { path } of entries) {
    while (!path.startsWith(directory)) directory = directory.replace(/[^/]+\/$/, "")
  }
  return directory
}

function encodeEntry({ path, call }: Entry, root: string): string {
  // An escaped path has no character that JSON escapes.
  const stream = `"stream":"${path.slice(root.length)}"`
  const headers = call.headers ? `,"headers":${JSON.stringify(call.headers)}` : ""
  if (call.path !== path) return `{${stream},"renew":true${headers}}\n`
  const json = call.body === undefined ? "" : `,"json":${call.body}`
  return `{${stream}${headers}${json}}\n`
}

export class Batch {
  /** The entries that wait for their results, by their streams. */
  readonly #pending = new Map<string, Entry>()
  #characters = 0
  #attempt: Attempt | undefined
  #wasRefused = false
  hasResults = false
  /** Whether the request was dropped because no entry waited any longer. */
  wasSlow = false

  get size(): number {
    return this.#pending.size
  }

  get isFull(): boolean {
    return this.size >= MOST_ENTRIES || this.#characters >= MOST_CHARACTERS
  }

  /** Where the request went. Undefined if the token function has failed. */
  get target(): Target | undefined {
    return this.#attempt?.target
  }

  has(path: string): boolean {
    return this.#pending.has(path)
  }

  add(entry: Entry): void {
    this.#pending.set(entry.path, entry)
    this.#characters += ENTRY_OVERHEAD + entry.path.length + (entry.call.body?.length ?? 0)
  }

  /** Stops waiting for the stream's result, and drops the request once nobody waits. */
  giveUp(path: string): void {
    this.#settle(path)
    if (this.size > 0) return
    this.wasSlow = true
    this.#attempt?.close()
  }

  /** Settles the remaining entries without a result. */
  close(): void {
    for (const path of this.#pending.keys()) this.#settle(path)
    this.#attempt?.close()
  }

  /** Makes one attempt, and settles each entry as its result arrives. */
  async send(http: Http): Promise<void> {
    const entries = [...this.#pending.values()]
    const root = sharedDirectory(entries)
    const call: Call = {
      action: ACTION,
      method: "POST",
      path: `${root}__ds/appends`,
      headers: { "content-type": "application/x-ndjson" },
      body: entries.map((entry) => encodeEntry(entry, root)).join(""),
      mayBypassFetch: true,
      // Only a proxy redirects a batch. Without redirects, Node also saves a copy of the request.
      init: { redirect: "error", window: null },
    }
    const attempt = new Attempt(http, call)
    this.#attempt = attempt
    try {
      await attempt.start()
    } catch (error) {
      this.#wasRefused = error instanceof HeadwaterError && !isOutage(error)
      throw error
    }

    let incomplete = ""
    for (let part = await attempt.read(); part !== undefined; part = await attempt.read()) {
      const lines = (incomplete + part).split("\n")
      incomplete = lines.pop() ?? ""
      for (const line of lines) {
        const result = Object(parseJson(line)) as Result
        const entry = entries[result.index]
        if (!entry || !Number.isInteger(result.status)) throw badResponse(ACTION)
        this.hasResults = true
        this.#settle(entry.path, result)
      }
    }
    if (!this.hasResults) throw badResponse(ACTION)
  }

  #settle(path: string, result?: Result): void {
    const entry = this.#pending.get(path)
    if (!entry) return

    if (!result && this.#attempt && !this.#wasRefused) {
      entry.call.onUnknownOutcome?.(this.#attempt.unreachable("an entry has no result"))
    }
    entry.settle(result)
    this.#pending.delete(path)
  }
}
