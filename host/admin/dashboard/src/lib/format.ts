import type { NodeId } from "../api/types"

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 })
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 })
const precise = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 })
const clock = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" })
const calendar = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "short" })

export const count = (value: number) => whole.format(value)
export const compact = (value: number) => short.format(value)
export const rate = (value: number) => compact(Math.round(value * 10) / 10)
export const plural = (value: number, noun: string) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`
export const percent = (fraction: number) => `${count(fraction * 100)}%`
export const nodeList = (ids: NodeId[]) => `${ids.length === 1 ? "node" : "nodes"} ${ids.join(", ")}`
export const isLongId = (id: NodeId) => String(id).length > 6
export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1)
export const sum = (values: number[]) => values.reduce((total, value) => total + value, 0)

export function bytes(value: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"]
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1)
  return `${(power === 0 ? whole : precise).format(value / 1024 ** power)} ${units[power] ?? ""}`
}

export function latency(seconds: number): string {
  return seconds < 1 ? `${precise.format(seconds * 1000)} ms` : `${precise.format(seconds)} s`
}

export function age(milliseconds: number): string {
  const seconds = Math.max(0, Math.floor(milliseconds / 1000))
  if (seconds < 120) return `${seconds} s`
  return seconds < 7200 ? `${Math.floor(seconds / 60)} min` : `${Math.floor(seconds / 3600)} h`
}

/** An exact duration, such as "1 h 30 min". */
export function duration(seconds: number): string {
  const parts = [
    [Math.floor(seconds / 86_400), "d"],
    [Math.floor(seconds / 3600) % 24, "h"],
    [Math.floor(seconds / 60) % 60, "min"],
    [seconds % 60, "s"],
  ] as const
  return parts.flatMap(([value, unit]) => (value > 0 ? `${count(value)} ${unit}` : [])).join(" ") || "0 s"
}

/** The local time, with the date unless it is today. */
export function time(milliseconds: number): string {
  const date = new Date(milliseconds)
  if (Number.isNaN(date.getTime())) return "unknown time"
  return (date.toDateString() === new Date().toDateString() ? clock : calendar).format(date)
}
