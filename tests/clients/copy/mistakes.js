// Ordinary mistakes get a clear error, and change no stream.
import assert from "node:assert/strict"
import { end } from "../end.js"
import {
  JSON_TYPE,
  append,
  assertCopied,
  copy,
  create,
  exists,
  file,
  headwater,
  proxy,
  read,
  reference,
  snapshot,
  start,
  succeed,
} from "./common.js"

const TEXT = "text/plain"
const source = `${reference}/source`
await create(source, TEXT, "abc")

for (const [args, pattern] of [
  [["/source", `${headwater}/x`], /expected a URL/],
  [[source, source.replace("127.0.0.1", "localhost")], /FROM and TO are the same/],
  [[source, headwater], /both end with `\/`/],
  [[`${headwater}/a/`, `${headwater}/a/b/`], /lies within the other/],
  [[source, `${headwater}/x`, "--names", file("one", "a")], /with --names/],
]) {
  await start(args).ends(2, pattern)
}

const website = await proxy("", () => ({ status: 200, headers: { "content-type": "text/html" } }))
for (const [args, pattern] of [
  [[`${reference}/typo`, `${headwater}/typo`], /source: the stream does not exist/],
  [[`${website}/typo`, `${headwater}/typo`], /source: .*this is a web page/],
  [[source, `${website}/typo`], /destination: .*this is a web page/],
  [[reference, headwater], /pass --names FILE/],
  [[`${headwater}/typo/`, reference], /no streams below \/typo\//],
]) {
  await start(args).ends(1, pattern)
}
assert.ok(!(await exists(`${headwater}/typo`)))

const closed = { "stream-closed": "true" }
await create(`${reference}/messages`, JSON_TYPE, "[1,23]")
for (const server of [headwater, reference]) {
  for (const [index, [from, type, body, headers, pattern]] of [
    [source, TEXT, "ax", {}, /other data: byte 2 differs/],
    [source, TEXT, "abcd", {}, /other data: byte 4 is missing from the source/],
    [source, "text/csv", "", {}, /content type text\/csv, not text\/plain/],
    [source, TEXT, "ab", closed, /closed, but the source has more data/],
    [source, TEXT, "abc", closed, /closed, but the source is open/],
    [`${reference}/messages`, JSON_TYPE, "[1,2]", {}, /other data: message 2 differs/],
  ].entries()) {
    const to = `${server}/taken/${index}`
    await create(to, type, body, headers)
    const before = await snapshot(to)
    await start([from, to]).ends(1, pattern)
    assert.deepEqual(await snapshot(to), before)
  }
}

await create(`${headwater}/sequenced`, TEXT)
await append(`${headwater}/sequenced`, TEXT, "a", { "stream-seq": "1" })
await create(`${headwater}/expiring`, TEXT, "a", { "stream-ttl": "7200" })
await Promise.all([
  start([source, `${headwater}/sequenced`]).ends(1, /another writer's Stream-Seq/),
  start([source, `${headwater}/expiring`]).ends(1, /keeps less .* a TTL of 7200 s, but the source has no expiry/),
])

// One bad name does not stop the others.
const names = file("names", "missing\r\n/source\r\n")
const partial = await start([reference, `${headwater}/some/`, "--names", names]).ends(1, /copied 1 of 2 streams/)
assert.equal(partial.stdout, "/missing\n")
await assertCopied(source, `${headwater}/some/source`)

// FROM under another URL, with an append just before each read.
let appended = ""
const alias = await proxy(reference, async ({ method, forward }) => {
  if (method === "GET" && appended.length < 5) {
    appended += "x"
    await append(source, TEXT, "x")
  }
  return forward()
})
await start([`${alias}/source`, source]).ends(0, /, 0 B written/)
assert.equal(String(await read(source)), `abc${appended}`)

const cluster = await proxy(headwater, ({ forward }) => forward())
await start([`${headwater}/some/`, `${cluster}/some/inner/`, "--follow"]).ends(1, /TO lies within FROM/)

// A mistyped prefix must not pass for a complete copy at the cut-over.
const mistyped = start([`${headwater}/smoe/`, `${reference}/some/`, "--follow"])
await mistyped.until(() => mistyped.stderr.includes("following 0 open streams"))
mistyped.kill("SIGTERM")
await mistyped.ends(1, /no streams below \/smoe\//)

// A trimmed source is copied from what it retains, and cannot be compared after another trim.
const [trimmed, target] = [`${headwater}/trimmed`, `${headwater}/trimmed-copy`]
const trim = (url, { headers }) => succeed("POST", `${url}/__ds/trim?before=${headers["stream-next-offset"]}`)
await trim(trimmed, await create(trimmed, TEXT, "one"))
const second = await append(trimmed, TEXT, "two")
await copy(trimmed, target)
await append(trimmed, TEXT, "three")
await copy(trimmed, target)
await trim(trimmed, second)
await start([trimmed, target]).ends(1, /may have been trimmed since an earlier copy/)
assert.equal(String(await read(target)), "twothree")
await start([source, trimmed]).ends(1, /the destination was trimmed/)

// The source is trimmed past a follower, or replaced.
async function followDuring(server, name, change, pattern) {
  const [from, to] = [`${server}/${name}`, `${headwater}/${name}-copy`]
  let isCopied = false
  const gate = await proxy(server, async ({ method, forward }) => {
    if (method === "GET" && isCopied) await change(from)
    return forward()
  })
  await create(from, TEXT, "before")
  const run = start([`${gate}/${name}`, to, "--follow"])
  await run.until(async () => (await exists(to)) && (await read(to)).length > 0)
  isCopied = true
  await run.ends(1, pattern)
  assert.equal(String(await read(to)), "before")
}
const replace = async (url) => (await succeed("DELETE", url)) && create(url, TEXT, "new")
await Promise.all([
  followDuring(headwater, "overtaken", async (url) => trim(url, await append(url, TEXT, "x")), /pause its retention/),
  followDuring(reference, "replaced", replace, /trimmed or replaced/),
])
end("passed")
