// Close reasons carry over or are reported, and close timers stay behind.
import assert from "node:assert/strict"
import { end } from "../end.js"
import { assertCopied, close, copy, create, headwater, proxy, reference, send, start, succeed, until } from "./common.js"

const TEXT = "text/plain"
const REASON = "headwater-close-reason"
const LIMIT = "headwater-close-after"
const header = async (url, name) => (await succeed("HEAD", url)).headers[name]
const closeAs = (url, reason) => succeed("POST", url, { "stream-closed": "true", [REASON]: reason })

const [from, to] = [`${headwater}/from/`, `${headwater}/to/`]
const defaults = JSON.stringify({ prefix: "/to/", close_after: "1s" })
await succeed("POST", `${process.env.HEADWATER_ADMIN_URL}/admin/defaults`, {}, defaults)
for (const name of ["stopped", "failed", "complete", "running"]) {
  await create(from + name, TEXT, name, { [LIMIT]: "3600" })
}
await create(`${from}abandoned`, TEXT, "half", { [LIMIT]: "1" })
await closeAs(`${from}stopped`, "stopped")
await close(`${from}complete`)
await until(() => header(`${from}abandoned`, "stream-closed"))

// One stream is closed while it is followed, and the repeated run finds nothing to change.
const run = start([from, to, "--follow"])
await run.until(async () => (await send("HEAD", `${to}failed`)).status === 200)
await closeAs(`${from}failed`, "failed")
run.kill("SIGINT")
assert.doesNotMatch((await run.ends(0)).stderr, /warning/)
await copy(from, to)
for (const name of ["stopped", "failed", "abandoned", "complete", "running"]) {
  await assertCopied(from + name, to + name)
  assert.equal(await header(to + name, REASON), ["complete", "running"].includes(name) ? undefined : name)
  assert.equal(await header(to + name, LIMIT), undefined)
}

// The first close wins, so a destination with another reason is not a copy.
await create(`${headwater}/other`, TEXT, "stopped", { "stream-closed": "true", [REASON]: "failed" })
await start([`${from}stopped`, `${headwater}/other`]).ends(1, /closed as failed, but the source as stopped/)
await create(`${headwater}/extra`, TEXT, "complete", { "stream-closed": "true", [REASON]: "failed" })
await start([`${from}complete`, `${headwater}/extra`]).ends(1, /closed as failed, but the source without a reason/)
await create(`${headwater}/timed`, TEXT, undefined, { [LIMIT]: "3600" })
await start([`${from}running`, `${headwater}/timed`]).ends(0, /warning: .* has a close timer of 3600 s/)

// A proxy drops the header.
const dropping = await proxy(headwater, ({ headers, forward }) => {
  delete headers[REASON]
  return forward()
})
for (let attempt = 0; attempt < 2; attempt++) {
  await start([`${from}stopped`, `${dropping}/dropped`]).ends(1, /closed without a reason.*choose another TO/)
  await start([`${from}stopped`, `${reference}/stopped`]).ends(0, /warning: .* without the reason `stopped`/)
}
await assertCopied(`${from}stopped`, `${reference}/stopped`)
end("passed")
