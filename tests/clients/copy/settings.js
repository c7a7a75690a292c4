// Retention limits, trims and names, which the two servers treat differently.
import assert from "node:assert/strict"
import { end } from "../end.js"
import { append, copy, create, exists, file, headwater, read, reference, start, succeed } from "./common.js"

const TEXT = "text/plain"
const LIMITS = { "headwater-retain-age": "86400", "headwater-retain-bytes": "1000000" }
const text = async (url) => ((await exists(url)) ? String(await read(url)) : undefined)

const limited = `${headwater}/limited`
await create(limited, TEXT, "one", LIMITS)
assert.doesNotMatch((await copy(limited, `${limited}-copy`)).stderr, /warning/)
assert.equal((await create(`${limited}-copy`, TEXT, undefined, LIMITS)).status, 200)
await start([limited, `${reference}/limited`]).ends(0, /warning: .* no retention limit, .* 86400 s and 1000000 bytes/)

// The defaults of the destination's prefix do not apply to a copy.
const defaults = { prefix: "/short/", ttl: "1h", retain_age: "1h", retain_bytes: 10 }
await succeed("POST", `${process.env.HEADWATER_ADMIN_URL}/admin/defaults`, {}, JSON.stringify(defaults))
const limitsOf = async (url) => {
  const { headers } = await succeed("HEAD", url)
  return ["stream-ttl", "headwater-retain-age", "headwater-retain-bytes"].map((name) => headers[name])
}
for (const [name, headers] of Object.entries({ unlimited: {}, ttl: { "stream-ttl": "7200" }, retained: LIMITS })) {
  await create(`${headwater}/long/${name}`, TEXT, "one", headers)
  assert.doesNotMatch((await copy(`${headwater}/long/${name}`, `${headwater}/short/${name}`)).stderr, /warning/)
  assert.deepEqual(await limitsOf(`${headwater}/short/${name}`), await limitsOf(`${headwater}/long/${name}`))
}

// A destination that keeps less gets no data.
await create(`${headwater}/smaller`, TEXT, undefined, { ...LIMITS, "headwater-retain-bytes": "10" })
for (const source of [limited, `${headwater}/long/unlimited`]) {
  await start([source, `${headwater}/smaller`]).ends(1, /keeps less .* 86400 s and 10 bytes/)
}
assert.equal(await text(`${headwater}/smaller`), "")

// Trims what was copied, on some sides, before the last round.
async function trimDuring(name, { server = headwater, limits = {}, sides, status = 0 }) {
  const urls = { from: `${headwater}/${name}`, to: `${server}/${name}-copy` }
  await create(urls.from, TEXT, "one", limits)
  const run = start([urls.from, urls.to, "--follow"])
  await run.until(async () => (await text(urls.to)) === "one")
  for (const url of sides.map((side) => urls[side])) {
    await succeed("POST", `${url}/__ds/trim?before=${(await succeed("HEAD", url)).headers["stream-next-offset"]}`)
  }
  await append(urls.from, TEXT, "two")
  run.kill("SIGINT")
  await run.ends(status)
  if (status === 0) assert.equal(await text(urls.to), sides.includes("to") ? "two" : "onetwo")
  return run.stderr
}
assert.doesNotMatch(await trimDuring("both", { limits: LIMITS, sides: ["from", "to"] }), /warning/)
assert.match(await trimDuring("source", { server: reference, sides: ["from"] }), /warning: .* keeps data that was trim/)
assert.match(await trimDuring("destination", { sides: ["to"], status: 1 }), /the destination was trimmed/)

// Each name is at its old URL, whether or not the application escapes it.
const names = ["x[1]", "a|b", "a^b", "{a}", "ü |", "a`b", "a~b"]
for (const name of names) await create(`${headwater}/odd/${name}`, TEXT, name)
await start([`${headwater}/odd/`, `${reference}/odd/`]).ends(0, /x%5B1%5D is also written as \/odd\/x\[1\]/)
for (const name of names) {
  for (const path of [name, encodeURIComponent(name)]) assert.equal(await text(`${reference}/odd/${path}`), name)
}
assert.doesNotMatch((await copy(`${headwater}/odd/`, `${headwater}/odd-copy/`)).stderr, /warning/)
await copy(`${headwater}/odd/`, `${reference}/chosen/`, "--names", file("chosen", names.join("\n")))
for (const name of names) assert.equal(await text(`${reference}/chosen/${name}`), name)
assert.ok(!(await exists(`${reference}/chosen/x%5B1%5D`)))

// Names that Headwater cannot store, or cannot tell apart.
for (const [refused, pattern] of [
  [["100%"], /percent sign that is not followed by two hex digits/],
  [["a%00"], /NUL/],
  [["n".repeat(5000)], /name is longer/],
  [["a|b", "a%7Cb"], /takes this name and \/in\/a%7Cb for one stream/],
]) {
  for (const name of refused) await create(`${reference}/in/${name}`, TEXT, "one")
  const args = [`${reference}/in/`, `${headwater}/in/`, "--names", file("refused", refused.join("\n"))]
  const run = await start(args).ends(1, pattern)
  assert.equal(run.stdout, `/in/${refused[0]}\n`)
  assert.doesNotMatch(run.stderr, /TLS/)
}
await copy(`${reference}/in/100%`, `${headwater}/in/100%25`)
assert.equal(await text(`${headwater}/in/100%25`), "one")
end("passed")
