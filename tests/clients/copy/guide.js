// The steps of docs/copying.md for the npm package and for the official Yjs server.
import assert from "node:assert/strict"
import { fileURLToPath } from "node:url"
import { YjsProvider } from "@durable-streams/y-durable-streams"
import { YjsServer } from "@durable-streams/y-durable-streams/server"
import { Doc } from "yjs"
import { end } from "../end.js"
import { JSON_TYPE, copy, create, exists, file, headwater, reference, remove, start, succeed, until } from "./common.js"

const THRESHOLD = 1024
// What `node_modules/.bin/headwater` links to.
const LAUNCHER = fileURLToPath(new URL("../../../host/deploy/npm/cli.cjs", import.meta.url))

// Opens a document through a new Yjs server.
async function open(dsServerUrl, docId) {
  const server = new YjsServer({ dsServerUrl, compactionThreshold: THRESHOLD })
  const baseUrl = `${await server.start()}/v1/yjs/test`
  const provider = new YjsProvider({ doc: new Doc(), baseUrl, docId, connect: false })
  provider.on("error", assert.ifError)
  await provider.connect()
  return { provider, text: provider.doc.getText(), state: () => server.getDocumentState("test", docId) }
}

// Compacts and edits a document, calls `move` with its two prefixes, and loads the copy.
async function check(docId, source, destination, move) {
  const { provider, text, state } = await open(source, docId)
  text.insert(0, "a".repeat(THRESHOLD))
  await provider.flush()
  await until(() => state()?.snapshotOffset && !state().compacting)
  text.insert(0, "after the snapshot")
  await provider.flush()

  const prefix = `/v1/stream/yjs/test/docs/${docId}/`
  await move(source + prefix, destination + prefix)
  const loaded = (await open(destination, docId)).text
  await until(() => loaded.length === text.length)
  assert.equal(loaded.toString(), text.toString())
}

await check("named", reference, headwater, async (from, to) => {
  const names = file("names", ".updates\n.index")
  const run = start([from, to, "--follow", "--names", names], {}, [process.execPath, LAUNCHER])
  await run.until(() => exists(`${to}.updates`))
  run.kill("SIGINT")
  await run.ends(0, /copied 1 of 2 streams.*, 1 skipped/)
})
await check("listed", headwater, reference, async (from, to) => {
  await start([from, to]).ends(0, /skipped .index and .snapshots[^]*, 2 skipped/)
})
await check("one-by-one", headwater, reference, async (from, to) => {
  for (const name of [".index", ".updates"]) await copy(from + name, to + name)
})
await check("index-of-an-earlier-copy", headwater, reference, async (from, to) => {
  await create(`${to}.index`, JSON_TYPE, await (await fetch(`${from}.index?offset=-1`)).text())
  await start([from, to]).ends(1, /without its last edits; delete that stream/)
  await remove(`${to}.index`)
  await copy(from, to)

  // Only the snapshot has the edits that are trimmed.
  const offset = (await fetch(`${from}.updates`, { method: "HEAD" })).headers.get("stream-next-offset")
  await succeed("POST", `${from}.updates/__ds/trim?before=${offset}`)
  await start([from, `${reference}/trimmed/`]).ends(1, /only a snapshot has the first edits/)
})

// An index without updates beside it is an ordinary stream.
await create(`${headwater}/other/.index`, JSON_TYPE, "1")
await copy(`${headwater}/other/`, `${reference}/other/`)
assert.ok(await exists(`${reference}/other/.index`))
end("passed")
