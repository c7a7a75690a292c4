// The append of a closed source's last data also closes the copy, and no earlier one does.
import assert from "node:assert/strict"
import { randomBytes } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { end } from "../end.js"
import { JSON_TYPE, assertCopied, copy, create, headwater, proxy, reference } from "./common.js"

const BYTES = "application/octet-stream"
const CLOSED = { "stream-closed": "true" }
let copies = 0

// Copies a stream through `deliver`. Returns what each POST that the server has accepted did.
async function postsOf(from, server, deliver = ({ forward }) => forward()) {
  const path = `/copy${copies++}`
  const posts = []
  const watched = await proxy(server, (request) => {
    async function forward() {
      const { method, headers, body } = request
      const response = await request.forward()
      const effects = [body.length > 0 && "append", headers["stream-closed"] && "close"]
      if (method === "POST" && response.status < 300) posts.push(effects.filter(Boolean).join("+"))
      return response
    }
    return deliver({ ...request, forward })
  })
  await copy(from, watched + path)
  await assertCopied(from, server + path)
  return posts
}

function limitSize({ body, forward }) {
  return body.length > 4 ? { status: 413 } : forward()
}

async function dropResponses({ method, forward, outgoing }) {
  const response = await forward()
  if (method !== "POST") return response
  outgoing.destroy()
}

function ignoreCloseWithData({ headers, body, forward }) {
  if (body.length > 0) delete headers["stream-closed"]
  return forward()
}

const [chat, open, empty, long] = ["chat", "open", "empty", "long"].map((name) => `${reference}/${name}`)
await create(chat, JSON_TYPE, '["ab","cd"]', CLOSED)
await create(open, JSON_TYPE, '["ab"]')
await create(empty, JSON_TYPE, undefined, CLOSED)
await create(long, BYTES, randomBytes(3 << 20), CLOSED)

for (const server of [headwater, reference]) {
  assert.deepEqual(await postsOf(chat, server), ["append+close"])
  assert.deepEqual(await postsOf(open, server), ["append"])
  assert.deepEqual(await postsOf(empty, server), ["close"])
  assert.deepEqual(await postsOf(chat, server, limitSize), ["append", "append+close"])
  assert.deepEqual(await postsOf(chat, server, dropResponses), ["append+close"])
  assert.deepEqual(await postsOf(chat, server, ignoreCloseWithData), ["append", "close"])

  const posts = await postsOf(long, server)
  assert.deepEqual(posts.slice(-2), ["append", "append+close"])
}

// After a long outage, another run appends first.
await create(`${headwater}/outage/source`, "text/plain", "data", { "stream-closed": "true" })
let attempts = 0
const outage = await proxy(headwater, async ({ method, forward }) => {
  if (method === "POST" && ++attempts === 1) return { status: 502 }
  if (method === "POST" && attempts === 2) await sleep(3500).then(() => forward())
  return forward()
})
await copy(`${headwater}/outage/source`, `${outage}/outage/copy`)
await assertCopied(`${headwater}/outage/source`, `${headwater}/outage/copy`)
end("passed")
