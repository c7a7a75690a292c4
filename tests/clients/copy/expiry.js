// Streams that expire on one side while the command runs.
import assert from "node:assert/strict"
import { setTimeout as sleep } from "node:timers/promises"
import { end } from "../end.js"
import { create, exists, file, headwater, proxy, read, reference, remove, start, until } from "./common.js"

const TEXT = "text/plain"
const CLOSED = { "stream-closed": "true" }

// Its streams seem to have a TTL of 1 s, but expire only when the test deletes them, so no check races with a clock.
function withShortTtl(server, before = () => {}) {
  return proxy(server, async ({ method, url, headers, forward }) => {
    await before(method, url)
    delete headers["stream-ttl"]
    const response = await forward()
    if (method === "HEAD") response.headers["stream-ttl"] = "1"
    return response
  })
}

async function closedStreams(id, source, destination) {
  const [from, to] = [`/from${id}/`, `/to${id}/`]
  const [kept, expired] = [["1", "2", "3", "4", "5"], ["expired", "lingering"]]
  for (const name of [...kept, ...expired]) await create(source + from + name, TEXT, name, CLOSED)
  await create(`${source}${from}open`, TEXT)
  let reads = 0
  const gate = await withShortTtl(source, (_, url) => (reads += url.startsWith(`${from}expired?`)))
  const names = source === reference ? ["--names", file("closed", [...kept, ...expired, "open"].join("\n"))] : []
  const run = start([gate + from, (await withShortTtl(destination)) + to, "--follow", ...names])
  await run.until(() => run.stderr.includes("following 1 open stream"))
  await sleep(1000)
  assert.equal(reads, 1, "following keeps a closed stream from expiring")

  for (const name of [...kept, "expired"]) await remove(destination + to + name)
  for (const name of expired) await remove(source + from + name)
  run.kill("SIGINT")
  await run.ends(0, /copied 6 of 8 streams.*2 no longer at the source/)
  for (const name of kept) assert.equal(String(await read(destination + to + name)), name)
  assert.ok(!(await exists(`${destination}${to}expired`)))
}

// One copy expires while the only round is busy with another.
async function longRound() {
  for (const name of ["a", "b"]) await create(`${headwater}/long/${name}`, TEXT, name, CLOSED)
  const slow = await withShortTtl(reference, async (method, url) => {
    if (method !== "PUT" || url !== "/long/b") return
    await sleep(1000)
    await remove(`${reference}/long/a`)
  })
  await start([`${await withShortTtl(headwater)}/long/`, `${slow}/long/`, "--parallel", "1"]).ends(0)
  assert.equal(String(await read(`${reference}/long/a`)), "a")
}

async function expiredName() {
  const [from, to] = [`${reference}/named/`, `${headwater}/named/`]
  await create(`${from}kept`, TEXT, "kept")
  await create(`${from}expired`, TEXT, "expired", { "stream-ttl": "1" })
  await until(async () => !(await exists(`${from}expired`)))
  const names = ["--names", file("named", "kept\nexpired")]
  await start([from, to, ...names]).ends(1, /cannot copy \/named\/expired: .*pass --skip-missing/)
  await start([from, to, ...names, "--skip-missing"]).ends(0, /copied 1 of 2 streams.*1 no longer at the source/)

  // The flag hides neither a mistyped prefix nor a copy that would stay for good.
  await start([`${from}typo/`, `${to}typo/`, ...names, "--skip-missing"]).ends(1, /none of the named streams/)
  await create(`${to}expired`, TEXT, "expired")
  await start([from, to, ...names, "--skip-missing"]).ends(1, /its copy \/named\/expired remains/)
}

await Promise.all([
  closedStreams(1, reference, headwater),
  closedStreams(2, headwater, reference),
  closedStreams(3, headwater, headwater),
  longRound(),
  expiredName(),
])
end("passed")
