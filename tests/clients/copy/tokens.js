// Each side gets its own token and no other.
import assert from "node:assert/strict"
import { end } from "../end.js"
import { append, assertCopied, create, file, headwater, proxy, reference, start } from "./common.js"

// A server that accepts one token, and records all that it is sent.
async function guard(server, token) {
  const gate = { token, seen: new Set() }
  gate.url = await proxy(server, ({ headers, forward }) => {
    gate.seen.add(headers.authorization)
    return headers.authorization === `Bearer ${gate.token}` ? forward() : { status: 401 }
  })
  return gate
}

const [source, destination] = [await guard(reference, "secret-from"), await guard(headwater, "secret-to")]
const args = [`${source.url}/s`, `${destination.url}/s`]
const both = { HEADWATER_FROM_TOKEN: "secret-from", HEADWATER_TO_TOKEN: "secret-to" }
await create(`${reference}/s`, "text/plain", "one")

// The variable of the other commands does not say which side it is for.
await start(args, { HEADWATER_TOKEN: "secret-to" }).ends(1, /source: .*--from-token-file FILE or HEADWATER_FROM_TOKEN/)
await start(args, { HEADWATER_FROM_TOKEN: "secret-from" }).ends(1, /destination: .*--to-token-file FILE/)
await start(args, both).ends(0)

const redirecting = await proxy("", ({ url }) => ({ status: 307, headers: { location: destination.url + url } }))
await start([`${redirecting}/s`, `${headwater}/other`], both).ends(1, /refusing to send the token/)

assert.deepEqual([...source.seen], [undefined, "Bearer secret-from"])
assert.deepEqual([...destination.seen], [undefined, "Bearer secret-to"])

// A token file is read again when its token expires. Without a new token, the command stops.
const files = ["--from-token-file", file("from", "secret-from\n"), "--to-token-file", file("to", "secret-to\n")]
const run = start([...args, ...files, "--follow"])
await run.until(() => run.stderr.includes("following"))
file("from", "secret-new")
source.token = "secret-new"
await run.until(() => source.seen.has("Bearer secret-new"))
destination.token = "secret-unknown"
await append(`${reference}/s`, "text/plain", "two")
await run.ends(1, /repeat the command to resume.*destination: .*not expired or revoked/)
assert.doesNotMatch(run.stderr, /secret-/)

file("to", "secret-unknown")
await start([...args, ...files]).ends(0)
await assertCopied(`${reference}/s`, `${headwater}/s`)

const withPassword = await start([args[0].replace("//", "//user:secret-word@"), args[1]]).ends(2, /--from-token-file/)
assert.doesNotMatch(withPassword.stderr, /secret-/)
end("passed")
