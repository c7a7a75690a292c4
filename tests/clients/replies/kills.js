// Replies are written and followed through a kill. Further arguments: Python, and what dies.
import assert from "node:assert/strict"
import { startBackends } from "./backends.js"
import { check, pass } from "./common.js"
import { extraArguments, kill, startCluster, startContainer, TOKEN } from "./servers.js"

/** Asks for forwarding, as a request with a token does. */
function forwarded(url, init) {
  return fetch(url, { ...init, headers: { ...init.headers, "headwater-follow-redirects": "0" } })
}

/** Each returns the options of the clients, and the kill. */
const VICTIMS = {
  async owner() {
    const { urls, killOwner } = await startCluster(3)
    return { clients: [{ url: urls[2] }, { url: urls[2], fetch: forwarded }, { url: urls }], strike: killOwner }
  },
  async entry() {
    const { urls, killNode } = await startCluster(3)
    const url = urls.toReversed()
    return { clients: [{ url }, { url, fetch: forwarded }], strike: () => killNode(3) }
  },
  async container() {
    const { url, child } = await startContainer()
    return { clients: [{ url, token: TOKEN }], strike: () => kill(child).then(() => startContainer()) }
  },
}

const [python, victim] = extraArguments
const { clients, strike } = await VICTIMS[victim]()
const backends = startBackends(python, clients)
const before = await backends.progressInBatches()
await check("the kill", strike)
await check("batches resume", async () => {
  const after = await backends.progressInBatches()
  // A node that forwards a client's requests can hide the owner's death from it.
  const noticed = after.some(({ retries }, index) => retries > before[index].retries)
  assert.ok(noticed, "no client noticed the kill")
})
await check("all are exact", backends.verify)
await pass()
