// Edits Yjs documents until each has been compacted twice, and loads them from their snapshots.
//
// Argument: base URL of a node. Prints the number of documents that loaded correctly.
import assert from "node:assert/strict"
import { setTimeout as sleep } from "node:timers/promises"
import { YjsProvider } from "@durable-streams/y-durable-streams"
import { YjsServer } from "@durable-streams/y-durable-streams/server"
import { Doc } from "yjs"
import { end } from "../end.js"

const THRESHOLD = 1024
const server = new YjsServer({ dsServerUrl: process.argv[2], compactionThreshold: THRESHOLD })
const baseUrl = `${await server.start()}/v1/yjs/test`

// The caller of this script enforces the timeout.
async function until(condition) {
  while (!condition()) await sleep(10)
}

async function open(docId) {
  const provider = new YjsProvider({ doc: new Doc(), baseUrl, docId, connect: false })
  provider.on("error", assert.ifError)
  await provider.connect()
  return provider
}

async function edit(provider, text) {
  provider.doc.getText().insert(0, text)
  await provider.flush()
}

async function exercise(docId) {
  const writer = await open(docId)
  const state = () => server.getDocumentState("test", docId)
  for (const letter of ["a", "b"]) {
    const previous = state()?.snapshotOffset
    await edit(writer, letter.repeat(THRESHOLD))
    await until(() => state()?.snapshotOffset && state().snapshotOffset !== previous && !state().compacting)
    await edit(writer, "after the snapshot")

    const reader = await open(docId)
    await until(() => reader.doc.getText().length === writer.doc.getText().length)
    assert.equal(reader.doc.getText().toString(), writer.doc.getText().toString())
  }
}

const documents = await Promise.all(Array.from({ length: 10 }, (_, index) => exercise(`doc-${index}`)))
end({ loaded: documents.length })
