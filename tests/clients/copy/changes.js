// Changes streams at random during `--follow`, between each pair of servers. A stream that the command does not name
// must equal its copy, and the command must succeed once the copies that it would name are deleted.
import assert from "node:assert/strict"
import { createHash } from "node:crypto"
import { isDeepStrictEqual } from "node:util"
import { end } from "../end.js"
import {
  JSON_TYPE,
  append,
  create,
  exists,
  file,
  headwater,
  proxy,
  reference,
  remove,
  seed,
  send,
  snapshot,
  start,
} from "./common.js"

const ROUNDS = 3
const CLOSED = { "stream-closed": "true" }
const TYPES = [JSON_TYPE, JSON_TYPE, JSON_TYPE, "text/plain"]
const SETTINGS = [{}, {}, {}, CLOSED, { "stream-ttl": "7200" }, { "stream-expires-at": "2999-01-01T00:00:00Z" }]
// Few values of one length, so that a new stream often has the offsets or the data of an old one.
const DATA = ['"a"', '"b"']
const NAMES = Array.from({ length: 14 }, (_, index) => `s${index}`)

const stateOf = async (url) => ((await exists(url)) ? snapshot(url) : undefined)

/** @returns {<T>(values: T[]) => T} */
function picker(label) {
  let count = 0
  return (values) => values[createHash("sha256").update(`${label} ${count++}`).digest().readUInt32BE() % values.length]
}

// A change that the stream's state does not allow is rejected, and has no effect.
function changesOf(prefix, pick) {
  let count = 0
  const put = (url) => send("PUT", url, { "content-type": pick(TYPES), ...pick(SETTINGS) }, pick([...DATA, undefined]))
  const post = async (url, headers) => {
    const type = (await send("HEAD", url)).headers["content-type"] ?? JSON_TYPE
    return send("POST", url, { "content-type": type, ...headers }, pick(DATA))
  }
  const fork = (url) => send("PUT", url, { "stream-forked-from": new URL(prefix + pick(NAMES)).pathname })
  const drop = (url) => send("DELETE", url)
  const expire = (url) => send("PUT", url, { "stream-expires-at": "2000-01-01T00:00:00Z" })
  const changes = [
    [],
    [put],
    [post],
    [(url) => post(url, { "stream-seq": String(1000 + count++) })],
    [(url) => post(url, { "producer-id": "p", "producer-epoch": count++, "producer-seq": 0 })],
    [(url) => post(url, CLOSED)],
    [(url) => send("POST", url, CLOSED)],
    [drop],
    [drop, put],
    [drop, put, post],
    [drop, fork],
  ]
  // The reference server responds 500 to an expiry time in the past.
  if (prefix.startsWith(`${headwater}/`)) changes.push([drop, expire])
  return { put, changes }
}

async function apply(step, url, label) {
  const response = await step(url)
  assert.ok(response.status < 500, `${label}: ${url}: ${response.status} ${response.body}`)
}

async function follow(id, source, destination, isRemedied) {
  const [from, to, label] = [`${source}/from${id}/`, `${destination}/to${id}/`, `seed ${seed}, run ${id}`]
  const pick = picker(label)
  const { put, changes } = changesOf(from, pick)
  for (const name of NAMES.slice(2)) await put(from + name)

  // With one stream at a time, this one is read last in each round. Holding that read pauses the command, so that
  // the seed alone decides what it sees.
  await create(`${from}z`, JSON_TYPE)
  let [resume, isStopped] = [undefined, false]
  const gate = await proxy(source, async ({ method, url, forward }) => {
    if (method === "GET" && url.includes("/z?") && !isStopped) await new Promise((resolve) => (resume = resolve))
    return forward()
  })
  const names = source === reference ? ["--names", file(`names${id}`, `${NAMES.join("\n")}\nz`), "--skip-missing"] : []
  const run = start([`${gate}/from${id}/`, to, "--follow", "--parallel", "1", ...names])
  for (let round = 0; round < ROUNDS; round++) {
    resume?.()
    resume = undefined
    await run.until(() => resume)
    for (const name of NAMES) {
      for (const step of pick(changes)) await apply(step, from + name, label)
      // As if the copy had expired.
      if (pick(NAMES) === name) await send("DELETE", to + name)
    }
  }

  const statesBelow = (prefix) => Promise.all(NAMES.map((name) => stateOf(prefix + name)))
  const [sources, before] = [await statesBelow(from), await statesBelow(to)]
  for (const [index, name] of NAMES.entries()) {
    if (isRemedied && before[index] && !isDeepStrictEqual(before[index], sources[index])) {
      await remove(to + name)
      before[index] = undefined
    }
  }
  run.kill("SIGINT")
  await run.until(() => run.stderr.includes("a second signal"))
  isStopped = true
  resume()
  await run.until(() => run.status !== undefined)

  const different = []
  for (const [index, name] of NAMES.entries()) {
    const [copy, held] = [await stateOf(to + name), before[index]?.data]
    if (held) assert.deepEqual(copy.data.slice(0, held.length), held, `${label}: ${name} was overwritten`)
    if (!isDeepStrictEqual(copy, sources[index])) different.push(`/from${id}/${name}`)
  }
  const named = run.stdout.split("\n").filter(Boolean)
  assert.deepEqual(named.sort(), different.sort(), `${label}: named ${named}, not ${different}\n${run.stderr}`)
  await run.ends(isRemedied || different.length === 0 ? 0 : 1)
}

// The new stream accepts the old one's offset, and is closed, so the command ends without a signal.
async function replaceBetweenPolls() {
  const from = `${reference}/replaced`
  await create(from, JSON_TYPE, '"old1"')
  let reads = 0
  const gate = await proxy(reference, async ({ method, forward }) => {
    if (method === "GET" && ++reads === 2) {
      await remove(from)
      await create(from, JSON_TYPE, '"new1"')
      await append(from, JSON_TYPE, '"new2"', CLOSED)
    }
    return forward()
  })
  await start([`${gate}/replaced`, `${headwater}/replaced`, "--follow"]).ends(1, /\/replaced: .*message 1 differs/)
}

const pairs = [
  [reference, headwater],
  [headwater, reference],
  [headwater, headwater],
]
const runs = pairs.flatMap((pair) => [false, true].map((isRemedied) => [...pair, isRemedied]))
await Promise.all([replaceBetweenPolls(), ...runs.map((run, id) => follow(id, ...run))])
end("passed")
