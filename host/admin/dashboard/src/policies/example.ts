// Builds a configuration for `rules` from the cluster's own prefixes and labels.

import type { Node, NodeId } from "../api/types"
import { takesStreams } from "../placement/shares"

const MAX_RULES = 3

interface Label {
  key: string
  value: string
  nodes: NodeId[]
}

export function exampleRules(prefixes: string[], nodes: Node[]): string {
  const labels = disjointLabels(nodes.filter(takesStreams))
  const usable = prefixes.filter((prefix) => prefix.length <= 128 && !prefix.includes("*")).sort()
  const rules = usable.slice(0, MAX_RULES).flatMap((prefix, index) => {
    const label = labels[index]
    if (!label) return []
    const key = /^[\w-]+$/.test(label.key) ? label.key : JSON.stringify(label.key)
    // Unlike `require`, `prefer` cannot make a stream unavailable.
    return `[[place]]\nprefix = ${JSON.stringify(prefix)}\nprefer = { ${key} = ${JSON.stringify(label.value)} }\n`
  })
  if (rules.length > 0) return rules.join("\n")
  return '# Keep each tenant (the first path segment) on one node.\n[[place]]\nprefix = "/"\nnodes-per-tenant = 1\n'
}

/** Labels that select different nodes, with as many different keys as possible. */
function disjointLabels(nodes: Node[]): Label[] {
  const all = new Map<string, Label>()
  for (const node of nodes) {
    for (const [key, value] of Object.entries(node.labels)) {
      const label = all.get(`${key}=${value}`) ?? { key, value, nodes: [] }
      label.nodes.push(node.id)
      all.set(`${key}=${value}`, label)
    }
  }
  let left = [...all.values()].filter((label) => label.nodes.length < nodes.length)
  left.sort((a, b) => a.nodes.length - b.nodes.length)
  const chosen: Label[] = []
  for (;;) {
    const next = left.find(({ key }) => chosen.every((label) => label.key !== key)) ?? left[0]
    if (!next) return chosen
    chosen.push(next)
    left = left.filter((label) => !label.nodes.some((id) => next.nodes.includes(id)))
  }
}
