// Copies prefixes of a cluster, which can list, to the reference server and within the cluster.
import assert from "node:assert/strict"
import { end } from "../end.js"
import {
  JSON_TYPE,
  append,
  assertCopied,
  close,
  copy,
  create,
  exists,
  headwater,
  read,
  reference,
  snapshot,
  start,
  succeed,
} from "./common.js"

const [from, to] = [`${headwater}/a/`, `${reference}/b/`]
await create(`${from}page`, "text/html", "<title>x</title>", { "stream-ttl": "7200" })
await create(`${from}deep/%C3%BC%20x`, "image/png", Buffer.from([0, 255]), { "stream-closed": "true" })
await create(`${from}empty`, JSON_TYPE, undefined, { "stream-expires-at": "2999-01-01T00:00:00Z" })
await create(`${headwater}/ab`, "text/plain", "outside")
// The reference server returns all of these in another form.
const messages = '[{"b": 1.0, "1": "\\u00fc"}, 12345678901234567890, {"headers": {"operation": "insert"}}, [[]]]'
await create(`${from}json`, JSON_TYPE, messages)

await start([from, to]).ends(0, /copied 4 of 4 streams/)
for (const name of ["page", "deep/%C3%BC%20x", "empty"]) await assertCopied(from + name, to + name)
await start([from, to]).ends(0, /copied 4 of 4 streams, 0 B written/)
assert.equal((await snapshot(`${to}json`)).data.length, 4)

// Headwater keeps each message byte for byte, even at its limit on depth.
const deepest = `${'{"a":'.repeat(128)}1${"}".repeat(128)}`
await create(`${headwater}/exact`, JSON_TYPE, messages)
await append(`${headwater}/exact`, JSON_TYPE, deepest)
await copy(`${headwater}/exact`, `${headwater}/exact-copy`)
const text = async (url) => String(await read(url)).replaceAll("\n", "")
assert.equal(await text(`${headwater}/exact-copy`), await text(`${headwater}/exact`))

// Following finds new streams, and outlasts a source that is deleted.
const run = start([from, to, "--follow"])
await run.until(() => run.stderr.includes("following 3 open streams"))
await create(`${from}new`, "text/plain", "one")
await run.until(async () => (await exists(`${to}new`)) && (await read(`${to}new`)).length > 0)
await succeed("DELETE", `${from}json`)
await succeed("DELETE", `${from}page`)
await run.until(() => run.stderr.includes("cannot copy /a/json: the source was deleted"))
await run.until(() => run.stderr.includes("cannot copy /a/page: the source was deleted"))
// The last round sees that this failure was remedied.
await succeed("DELETE", `${to}page`)
await append(`${from}new`, "text/plain", "two")
run.kill("SIGTERM")
await run.ends(1, /copied 3 of 5 streams.*1 no longer at the source, 1 failed/)
assert.equal(run.stdout, "/a/json\n")
await assertCopied(`${from}new`, `${to}new`)
assert.ok(await exists(`${to}json`))

// Following one stream ends when it is closed.
const single = start([`${from}new`, `${to}single`, "--follow"])
await single.until(() => exists(`${to}single`))
await append(`${from}new`, "text/plain", "three")
await close(`${from}new`)
await single.ends(0)
await assertCopied(`${from}new`, `${to}single`)

// The copy does not stand in the way of an application's own sequence numbers.
await append(`${headwater}/exact-copy`, JSON_TYPE, "1", { "stream-seq": "0" })
end("passed")
