// Replies are written and followed through a rolling upgrade with a rollback.
//
// Further arguments: Python, the previous release's binary, and nine reserved ports.
import assert from "node:assert/strict"
import { once } from "node:events"
import { startBackends } from "./backends.js"
import { check, eventually, pass, range } from "./common.js"
import { binary, command, extraArguments, start } from "./servers.js"

const [python, previous, ...ports] = extraArguments
const nodes = range(3).map((index) => {
  const [listen, admin, peer] = ports.slice(3 * index).map((port) => `127.0.0.1:${port}`)
  return { id: index + 1, listen, admin, peer }
})

async function startNode(node, build) {
  const { id, listen, admin, peer } = node
  const settings = { "node-id": id, data: `node${id}`, store: "./store", listen, admin, peer }
  const flags = Object.entries(settings).map(([name, value]) => `--${name}=${value}`)
  node.child = start(build, ["serve", "--exit-with-stdin", ...flags], { env: { HEADWATER_LOG: "error" } })
  await eventually(async () => assert.ok((await fetch(`http://${listen}/__ds/ready`)).ok))
}

for (const node of nodes) await startNode(node, previous)
const backends = startBackends(python, [{ url: nodes.map(({ listen }) => `http://${listen}`) }])

/** Stops the node, and starts it with this build. The clients move on to the next node. */
async function replace(node, build) {
  node.child.kill("SIGTERM")
  assert.deepEqual(await once(node.child, "exit"), [0, null])
  await backends.progress()
  await startNode(node, build)
  await backends.progress()
}

await check("batches reach the previous release", backends.progressInBatches)
await check("node 2 is upgraded", () => replace(nodes[1], binary))
await check("node 1 is upgraded", () => replace(nodes[0], binary))
await check("batches reach a mixed cluster", backends.progressInBatches)
await check("node 2 is rolled back", () => replace(nodes[1], previous))
await check("node 2 is upgraded again", () => replace(nodes[1], binary))
await check("node 3 is upgraded", () => replace(nodes[2], binary))
await check("the upgrade is finalized", () => command("upgrade", "finalize", "--admin", `http://${nodes[0].admin}`))
await check("batches reach the upgraded cluster", backends.progressInBatches)
await check("all are exact", backends.verify)
await pass()
