// The policies that can be chosen: those stored in the cluster, those in the binary and the native rule.

import type { Policy, PolicyList, ShippedPolicy } from "../api/types"

export const NATIVE = "0".repeat(64)

const SHIPPED = new Map([
  ["rules", "Places tenants and prefixes on labelled nodes, from a TOML file."],
  ["locality", "Keeps streams near their writers while the load stays balanced."],
  ["pack", "Fills one node before the next, which lowers the bill on a bucket."],
  ["least-ratio", "The default: the node with the fewest streams per slot."],
  ["tenant-shuffle", "Keeps each tenant on two nodes, to isolate tenants."],
  ["least-loaded", "Spreads busy streams by the load that nodes report."],
  ["zone-affinity", "Keeps a stream in the zone that received its request."],
  ["rendezvous", "Hashes the name, so a stream always gets the same node."],
  ["reserved", "Sends prefixes to nodes whose “reserved” label lists them."],
  ["highest-id", "A minimal example: everything goes to the highest node id."],
])

export interface Entry {
  name: string
  digest: string
  description: string
  /** Absent for the native rule, and for a shipped policy until it is added to the cluster. */
  stored?: Policy
  isAvailable: boolean
  /** False if it is known to take no configuration. */
  isConfigurable: boolean
  isShipped: boolean
}

export function catalog(list: PolicyList, shipped: ShippedPolicy[]): Entry[] {
  const order = [...SHIPPED.keys()]
  const builtIn = shipped
    .toSorted((a, b) => order.indexOf(a.name) - order.indexOf(b.name))
    .map(({ name, digest }): Entry => {
      const stored = list.policies.find((policy) => policy.digest === digest)
      return {
        name: stored?.name ?? name,
        digest,
        description: SHIPPED.get(name) ?? "Shipped with Headwater.",
        stored,
        isAvailable: stored !== undefined,
        isConfigurable: ["rules", "locality", "pack"].includes(name) || !SHIPPED.has(name),
        isShipped: true,
      }
    })
  const uploaded = list.policies
    .filter((policy) => !shipped.some(({ digest }) => digest === policy.digest))
    .map((stored): Entry => {
      const { name, digest, version } = stored
      const description = `Uploaded. Version ${version}, digest ${digest.slice(0, 8)}.`
      return { name, digest, description, stored, isAvailable: true, isConfigurable: true, isShipped: false }
    })
  const native: Entry = {
    name: "native",
    digest: NATIVE,
    description: "The rule that decides when no policy does.",
    isAvailable: true,
    isConfigurable: false,
    isShipped: false,
  }
  return [...uploaded, ...builtIn, native]
}

export function nameOf(list: PolicyList, digest: string): string {
  if (digest === NATIVE) return "native"
  return list.policies.find((policy) => policy.digest === digest)?.name ?? digest.slice(0, 8)
}

/** Like the API, a new version of the active policy starts from its settings. */
export const inheritsSettings = (list: PolicyList, name: string) => name === nameOf(list, list.active)
