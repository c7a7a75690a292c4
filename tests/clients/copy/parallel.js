// How many streams are in progress at a time, and how many of them read from the source.
import assert from "node:assert/strict"
import { setTimeout as sleep } from "node:timers/promises"
import { end } from "../end.js"
import { assertCopied, create, headwater, proxy, start } from "./common.js"

const names = (count) => Array.from({ length: count }, (_, index) => `s${index}`)

async function createAll(prefix, count, bytes) {
  await Promise.all(names(count).map((name) => create(headwater + prefix + name, "text/plain", name.padEnd(bytes))))
}

// Holds back the requests that `isHeld` selects, and checks that exactly `expected` of them arrive meanwhile.
async function assertAtOnce(expected, isHeld, from, to, ...flags) {
  const released = Promise.withResolvers()
  let held = 0
  const gate = await proxy(headwater, async ({ method, url, forward }) => {
    if (isHeld(method, url)) {
      held += 1
      await released.promise
    }
    return forward()
  })
  const run = start([gate + from, gate + to, ...flags])
  await run.until(() => held >= expected)
  await sleep(300)
  assert.equal(held, expected, `${from} to ${to}`)

  released.resolve()
  await run.ends(0)
}

const isCreate = (method) => method === "PUT"
const isSourceRead = (method, url) => method === "GET" && url.startsWith("/few/")

// Only a destination that has kept up gets more.
await createAll("/many/", 500, 10)
await assertAtOnce(16, isCreate, "/many/", "/slow/")
let creates = 0
await assertAtOnce(192, (method) => isCreate(method) && ++creates > 300, "/many/", "/small/")
for (const name of names(500)) await assertCopied(`${headwater}/many/${name}`, `${headwater}/small/${name}`)

await createAll("/few/", 20, 10)
await assertAtOnce(16, isSourceRead, "/few/", "/read/")
await assertAtOnce(3, isCreate, "/few/", "/narrow/", "--parallel", "3")

await createAll("/large/", 20, 300_000)
await assertAtOnce(16, isCreate, "/large/", "/default/")
await assertAtOnce(18, isCreate, "/large/", "/wide/", "--parallel", "18")
for (const name of names(20)) await assertCopied(`${headwater}/large/${name}`, `${headwater}/default/${name}`)
end("passed")
