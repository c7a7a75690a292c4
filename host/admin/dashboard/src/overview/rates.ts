// Turns successive readings of the nodes' counters into rates and latency quantiles.

import type { NodeId, NodeTraffic, Traffic, TrafficHistory } from "../api/types"
import { sum } from "../lib/format"

/** How much history is kept, in seconds. */
const HISTORY = 900
/** Quantiles cover this many seconds, because a single interval has too few appends for a p99. */
const LATENCY_WINDOW = 10
/** After a longer pause, as in a hidden tab, the chart shows a gap instead of an average. */
export const MAX_INTERVAL = 20

const COUNTERS = ["requests", "errors", "appends", "appended_bytes"] as const

/** `node1` is the append rate of node 1. */
export type Metric = (typeof COUNTERS)[number] | "p50" | "p99" | `node${NodeId}`

/** The cluster's rates per second and its latencies in seconds. What is unknown is absent. */
export interface Sample extends Partial<Record<Metric, number>> {
  /** Seconds since the Unix epoch. */
  time: number
  buckets: number[]
}

export interface History {
  /** The latest counters, unless the samples come from elsewhere. */
  reading?: Traffic
  samples: Sample[]
}

export function record(history: History, reading: Traffic, time: number): History {
  // The node caches a reading briefly, so it can return the same one twice.
  if (history.reading?.nodes.some((node) => reading.nodes.some((it) => it.id === node.id && it.time === node.time)))
    return history
  const last = history.samples.at(-1)
  const samples = history.samples.filter((sample) => sample.time > time - HISTORY && sample.time < time)
  const isContinuous = last !== undefined && time - last.time <= MAX_INTERVAL
  if (isContinuous && !history.reading) return { reading, samples }
  const sample: Sample = { time, buckets: [] }
  const earlier = isContinuous ? (history.reading?.nodes ?? []) : []

  for (const after of reading.nodes) {
    const before = earlier.find((node) => node.id === after.id)
    if (!before || wasReset(before, after)) continue
    const seconds = (after.time - before.time) / 1000
    for (const name of COUNTERS) sample[name] = (sample[name] ?? 0) + (after[name] - before[name]) / seconds
    sample[`node${after.id}`] = (after.appends - before.appends) / seconds
    addBuckets(sample.buckets, after.append_latency, 1)
    addBuckets(sample.buckets, before.append_latency, -1)
  }

  samples.push(sample)
  if (sample.appends !== undefined) {
    const recent: number[] = []
    for (const { buckets } of samples.filter((it) => it.time > time - LATENCY_WINDOW)) addBuckets(recent, buckets, 1)
    sample.p50 = quantile(0.5, recent, reading.latency_bounds)
    sample.p99 = quantile(0.99, recent, reading.latency_bounds)
  }
  return { reading, samples }
}

/** The samples of the nodes' own history, which was requested at `now`. */
export function replay({ latency_bounds, readings }: TrafficHistory, now: number): Sample[] {
  let history: History = { samples: [] }
  for (const { age, nodes } of readings)
    history = record(history, { latency_bounds, nodes, missing_nodes: [] }, now - age)
  return history.samples
}

function wasReset(before: NodeTraffic, after: NodeTraffic): boolean {
  return (
    after.time <= before.time ||
    COUNTERS.some((name) => after[name] < before[name]) ||
    before.append_latency.some((value, index) => (after.append_latency[index] ?? 0) < value)
  )
}

function addBuckets(total: number[], buckets: number[], sign: 1 | -1) {
  buckets.forEach((value, index) => (total[index] = (total[index] ?? 0) + sign * value))
}

/** Interpolates within a bucket, as Prometheus does. The unbounded bucket yields the highest bound. */
function quantile(fraction: number, buckets: number[], bounds: number[]): number | undefined {
  let rank = fraction * sum(buckets)
  for (const [index, size] of buckets.entries()) {
    if (size > 0 && rank <= size) {
      const lower = bounds[index - 1] ?? 0
      return lower + ((bounds[index] ?? lower) - lower) * (rank / size)
    }
    rank -= size
  }
  return undefined
}
