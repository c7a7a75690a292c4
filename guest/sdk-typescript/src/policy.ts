import { definePolicy, hash, type Placement, type Verdict } from "./headwater.js"

/** The `--config` file, such as `{ "zone": "eu" }`. */
export interface Config {
  /** If set, only nodes with this `zone` label serve rooms. */
  zone?: string
}

export function configure(text: string): Config {
  const { zone, ...others } = JSON.parse(text.trim() || "{}") as Record<string, unknown>
  for (const key of Object.keys(others)) throw new Error(`unknown key "${key}"`)
  if (zone !== undefined && typeof zone !== "string") throw new Error("zone must be a string")
  return { zone }
}

/** `/rooms/lobby/chat` is in the room `/rooms/lobby`. */
export function room(name: string): string | undefined {
  return /^\/rooms\/[^/]+/.exec(name)?.[0]
}

/** Each room goes to the node with the highest hash, so a change of nodes moves few rooms. */
export function place({ name, candidates }: Placement, { zone }: Config): Verdict {
  const key = room(name)
  if (key === undefined) return { reason: "not in a room" }
  const seed = hash(key)
  const [best] = candidates
    .filter((node) => zone === undefined || node.labels.zone === zone)
    .map((node) => ({ node, score: hash(String(node.id), seed) }))
    .sort((a, b) => b.score - a.score)
  if (!best) return { refuse: `no node in zone ${String(zone)}` }
  return { node: best.node.id, reason: `room ${key} in zone ${best.node.labels.zone ?? "none"}` }
}

export default definePolicy({
  name: "my-policy",
  version: "0.1.0",
  summary: "Keeps each room on one node, chosen by hash.",
  needs: { labels: true },
  configure,
  group: room,
  place,
})
