// How many streams are in progress at a time, and how many of them read from the source.
import assert from "node:assert/strict"
import { setTimeout as sleep } from "node:timers/promises"
import { end } from "../end.js"
import { assertCopied, create, headwater, proxy, start } from "./common.js"

const names = (count) => Array.from({ length: count }, (_, index) => `s${index}`)

async function createAll(prefix, count, bytes) {
  await Promise.all(names(count).map((name) => create(headwater + prefix + name, "text/plain", name.padEnd(bytes))))
}

// Holds back the requests that `isHeld` selects until `least` have arrived, and returns how many arrive meanwhile.
async function countAtOnce(least, isHeld, from, to, ...flags) {
  const released = Promise.withResolvers()
  // A request that is held for long is repeated.
  const held = new Set()
  const gate = await proxy(headwater, async ({ method, url, forward }) => {
    if (isHeld(method, url)) {
      held.add(url)
      await released.promise
    }
    return forward()
  })
  const run = start([gate + from, gate + to, ...flags])
  await run.until(() => held.size >= least)
  await sleep(300)
  const count = held.size

  released.resolve()
  await run.ends(0)
  return count
}

async function assertAtOnce(expected, isHeld, from, to, ...flags) {
  assert.equal(await countAtOnce(expected, isHeld, from, to, ...flags), expected, `${from} to ${to}`)
}

const isCreate = (method) => method === "PUT"
const isSourceRead = (method, url) => method === "GET" && url.startsWith("/few/")

// Only a destination that has kept up gets more. How many more depends on its speed.
await createAll("/many/", 100, 10)
await assertAtOnce(16, isCreate, "/many/", "/slow/")
let creates = 0
assert.ok((await countAtOnce(17, (method) => isCreate(method) && ++creates > 50, "/many/", "/small/")) > 16)
for (const name of names(100)) await assertCopied(`${headwater}/many/${name}`, `${headwater}/small/${name}`)

await createAll("/few/", 20, 10)
await assertAtOnce(16, isSourceRead, "/few/", "/read/")
await assertAtOnce(3, isCreate, "/few/", "/narrow/", "--parallel", "3")

await createAll("/large/", 20, 300_000)
await assertAtOnce(16, isCreate, "/large/", "/default/")
await assertAtOnce(18, isCreate, "/large/", "/wide/", "--parallel", "18")
for (const name of names(20)) await assertCopied(`${headwater}/large/${name}`, `${headwater}/default/${name}`)
end("passed")
