// The samples behind the charts. The nodes supply what this page did not see.

import { request, token } from "../api/client"
import { FAST, useRepeated, type Resource } from "../api/poll"
import type { Traffic, TrafficHistory } from "../api/types"
import { recall, remember } from "../lib/storage"
import { MAX_INTERVAL, record, replay, type History, type Sample } from "./rates"

/** One origin can serve several clusters under different paths. */
const KEY = `samples.${location.pathname}`

/** Outlives the view and a reload, because the past of a node ends with its process. */
let history: History = { samples: restore() }
addEventListener("pagehide", save)
// Signing out leaves nothing behind.
token.listeners.add(() => {
  if (token.value !== null) return
  history = { samples: [] }
  save()
})

function save() {
  remember("sessionStorage", KEY, history.samples.length > 0 ? JSON.stringify(history.samples) : null)
}

function restore(): Sample[] {
  try {
    return JSON.parse(recall("sessionStorage", KEY) ?? "[]") as Sample[]
  } catch {
    return []
  }
}

async function load(signal: AbortSignal): Promise<History> {
  const [asked, last] = [Date.now() / 1000, history.samples.at(-1)?.time ?? 0]
  const hasGap = !history.reading || asked - last > MAX_INTERVAL
  const [reading, past] = await Promise.all([
    request<Traffic>("GET", "traffic", undefined, signal),
    // Unavailable until an upgrade is finalized.
    hasGap ? request<TrafficHistory>("GET", "traffic/history", undefined, signal).catch(() => null) : null,
  ])
  signal.throwIfAborted()
  if (past) history = { samples: [...history.samples, ...replay(past, asked).filter(({ time }) => time > last)] }
  history = record(history, reading, Date.now() / 1000)
  return history
}

export function useHistory(): Resource<History> {
  return useRepeated("traffic", load, FAST)
}
