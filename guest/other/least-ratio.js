// The default policy in plain JavaScript, without the SDK: chooses the node with the fewest streams per slot.
// It exports the interfaces of wit/0.3.0. Build it with `headwater policy build least-ratio.js`.

export const about = {
  describe: () => ({
    name: "least-ratio-js",
    version: "0.2.0",
    summary: "The node with the fewest streams for its slots takes the next one.",
    needs: {},
  }),
}

export const configuration = {
  prepare(text) {
    if (text.trim() !== "") throw new Error("this policy takes no configuration")
    return { data: [], usesRequest: false, fields: {}, headers: [] }
  },
  load() {},
}

// A u64 is a BigInt, and a u32 is a Number. The bindings pass a large u32 as a negative one.
const slots = (node) => BigInt(node.slots >>> 0)
const lower = (a, b) => a.assigned * slots(b) < b.assigned * slots(a)

export const placement = {
  // Candidates are sorted by id, so the lowest id wins a tie.
  place(subject, candidates) {
    const best = candidates.reduce((best, node) => (lower(node, best) ? node : best))
    return { choice: { tag: "node", val: best.id }, reason: "fewest streams per slot" }
  },
}

function route(here, operation, { tag, val }) {
  const owned = tag === "placed" || tag === "opened" || tag === "transferring"
  const owner = tag === "transferring" ? val.target : val
  return owned && owner !== here ? { tag: "redirect", val: owner } : { tag: "serve-here" }
}

export const routing = { route, routeRequest: route }
