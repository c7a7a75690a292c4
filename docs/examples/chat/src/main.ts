// Serves the page and runs the bot. The page talks to Headwater directly.
// Usage: [PORT=3000] npm start [-- NODE_URL...]

import { context } from "esbuild"
import { runBot } from "./bot"
import { Cluster } from "./cluster"
import { ROOM } from "./room"

const DEV_NODES = ["http://127.0.0.1:4437", "http://127.0.0.1:4438", "http://127.0.0.1:4439"]

function fail(message: string): never {
  console.error(message)
  process.exit(1)
}

const urls = process.argv.length > 2 ? process.argv.slice(2) : DEV_NODES
const nodes = urls.map((url) => /^https?:\/\/[^/]+/.exec(url)?.[0] ?? fail(`${url} is not an http:// or https:// URL`))

let warnedAt = 0
const cluster = new Cluster(nodes, () => {
  if (Date.now() - warnedAt > 10_000) {
    console.warn("Waiting for Headwater. Is `headwater dev` running?")
    warnedAt = Date.now()
  }
})

// Long enough for a failover.
const deadline = AbortSignal.timeout(10_000)
await cluster.create(ROOM, deadline).catch((error: unknown) => {
  const cause = deadline.aborted ? `timed out on ${nodes.join(", ")}` : String(error)
  fail(`Cannot create ${ROOM}: ${cause}\nStart \`headwater dev\`, or name your nodes: npm start -- URL...`)
})

const bundler = await context({
  entryPoints: ["src/page.ts"],
  bundle: true,
  format: "esm",
  outdir: "public",
  write: false,
  define: { NODES: JSON.stringify(nodes) },
})
const { port } = await bundler
  .serve({ servedir: "public", host: "127.0.0.1", port: Number(process.env.PORT ?? 3000) })
  .catch((error: unknown) => fail(`Cannot serve the page: ${String(error)}\nChoose another port: PORT=3001 npm start`))

await runBot(cluster, () => console.log(`The chat is at http://127.0.0.1:${String(port)}/`))
fail(`${ROOM} is closed. To start over, run \`headwater delete ${ROOM}\``)
