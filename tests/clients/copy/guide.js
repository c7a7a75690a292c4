// The steps of docs/copying.md for the npm package and for the official Yjs server.
import assert from "node:assert/strict"
import { fileURLToPath } from "node:url"
import { YjsProvider } from "@durable-streams/y-durable-streams"
import { YjsServer } from "@durable-streams/y-durable-streams/server"
import { Doc } from "yjs"
import { end } from "../end.js"
import { copy, exists, file, headwater, reference, remove, start, until } from "./common.js"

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

await check("omitted", reference, headwater, async (from, to) => {
  const run = start([from, to, "--follow", "--names", file("names", ".updates")], {}, [process.execPath, LAUNCHER])
  await run.until(() => exists(`${to}.updates`))
  run.kill("SIGINT")
  await run.ends(0, /copied 1 of 1 stream/)
})
await check("deleted", headwater, reference, async (from, to) => {
  await copy(from, to)
  await remove(`${to}.index`)
})
end("passed")
