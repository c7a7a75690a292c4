// `deleteChat`, and servers that do not list.
import assert from "node:assert/strict"
import { join } from "node:path"
import { check, eventually, gate, Headwater, range } from "../common.js"
import { appPort, binary, directory, start } from "../servers.js"
import { deleteChat } from "./sdk.js"
import { question, rests, Site } from "./site.js"

const onRun = (run) => run.say("A").end()
const isListing = (url) => url.includes("/__ds/streams?")
const isRecordDelete = (url, init) => init.method === "DELETE" && url.includes("@headwater")

/** A client that cannot list, and calls `before` with each other request. */
function unlisted(options, before) {
  async function send(url, init) {
    if (isListing(url)) return Response.json({ code: "forbidden" }, { status: 403 })
    return (await before?.(url, init)) ?? (await fetch(url, init))
  }
  return new Headwater({ ...options, fetch: send })
}

export async function checkDeletion(options) {
  await check("a deletion stops the replies, and leaves nothing to show", async (prefix) => {
    const errors = []
    const site = new Site(options, prefix, { follow: true, onError: (error) => errors.push(error) })
    const tabs = [site.open(), site.open()]
    await site.exchange(tabs[0], "secret", "A")
    await site.begin(tabs[0], "2", "B")
    await site.begin(tabs[0], "3", "C")
    await site.delete()
    await site.idle()
    assert.deepEqual([site.turns[1].signal.reason.name, site.turns[2].signal.reason.name], ["AbortError", "AbortError"])
    assert.deepEqual(errors, [])
    await eventually(async () => assert.deepEqual(await site.names(), [`${prefix}/@headwater-turns-0`]))
    assert.match(await site.stored(), /^\[{"messages":\[\]/)

    site.saved = { turn: 0, messages: [] }
    const reloaded = site.open()
    await site.exchange(reloaded, "new", "D")
    for (const tab of [reloaded, ...tabs]) await rests(tab, ["new", "D"])
    await Promise.all([reloaded, ...tabs].map((tab) => tab.close()))
  })

  await check("a deletion takes the replies of release 0.1.4, and no other streams", async (prefix) => {
    const site = new Site(options, `${prefix}/chat`, { onRun })
    const old = `001790000000001-${"a".repeat(32)}`
    const others = [`${prefix}/chat/0/${old}`, `${prefix}/chat/notes`, `${prefix}/chat2/${old}`]
    for (const name of [site.prefix + old, ...others]) await site.streams.create(name)
    await site.post([question("q")])
    await site.idle()
    await Promise.all(range(2).map(() => deleteChat(site.streams, `${prefix}/chat`)))
    await deleteChat(site.streams, `${prefix}/chat`)
    assert.deepEqual(await new Site(options, prefix).names(), others)
    for (const missing of ["", undefined]) {
      await assert.rejects(deleteChat(site.streams, missing), { code: "invalid-argument" })
    }
  })

  await check("a new client does not take a proxy's 404 for a deleted chat", async (prefix) => {
    const unrouted = async () => new Response("404 page not found\n", { status: 404 })
    await assert.rejects(deleteChat(new Headwater({ ...options, fetch: unrouted }), prefix), { code: "http-404" })
  })

  await check("a failed deletion is repeated without listing, for a long and closed record", async (prefix) => {
    const site = new Site(options, prefix, { onRun })
    const record = `${prefix}/@headwater-turns-0`
    await site.post([question("1")])
    await site.idle()
    await Promise.all(range(100).map(() => site.streams.append(record, { number: 0 })))
    await site.streams.stop(record)
    await site.post([question("2")])
    await site.idle()
    for (const failing of [site.turns[0].name, record]) {
      const refuse = (url, init) =>
        init.method === "DELETE" && url.endsWith(failing) ? new Response(null, { status: 507 }) : undefined
      await assert.rejects(deleteChat(unlisted(options, refuse), prefix), { status: 507 })
    }
    await deleteChat(unlisted(options), prefix)
    assert.deepEqual(await site.names(), [])
  })

  await check("a deletion takes a turn that is admitted meanwhile", async (prefix) => {
    const site = new Site(options, prefix)
    await site.exchange(site.open(), "1", "A")
    async function interfere(url, init) {
      if (isRecordDelete(url, init) && site.turns.length === 1) await site.begin(site.open(), "2", "B")
    }
    await deleteChat(unlisted(options, interfere), prefix)
    await site.idle()
    assert.deepEqual([site.turns.length, await site.names()], [2, []])
  })

  await check("a question that a deletion has stopped does not reach a new record", async (prefix) => {
    const answering = gate()
    async function* reply({ signal }) {
      site.turns.push({ signal })
      await answering
      yield { type: "start" }
    }
    const site = new Site(options, prefix, { follow: true, reply })
    const tab = site.open()
    tab.ask("secret")
    await eventually(() => assert.equal(site.turns.length, 1))
    await tab.stopReply()
    await eventually(() => assert.ok(site.turns[0].signal.aborted))
    await site.delete()
    await eventually(async () => assert.ok((await site.names()).includes(`${prefix}/@headwater-turns-0`)))
    answering.open()
    await site.idle()
    assert.doesNotMatch(await site.stored(), /secret/)
    await tab.close()
  })
}

export async function checkWithoutListing() {
  const addresses = ["--listen", `127.0.0.1:${appPort}`, "--admin", "127.0.0.1:0", "--peer", "127.0.0.1:0"]
  const paths = ["--store", join(directory, "open-store"), "--data", join(directory, "open-data")]
  const flags = ["--single", "--auth", "none", "--exit-with-stdin", ...addresses, ...paths]
  start(binary, ["serve", ...flags], { env: { HEADWATER_LOG: "error" } })
  const url = `http://127.0.0.1:${appPort}`
  await eventually(async () => assert.ok((await fetch(`${url}/__ds/ready`)).ok))

  const hiding = (status) => async (url, init) => (isListing(url) ? new Response("no", { status }) : fetch(url, init))
  const fronts = { "a server": fetch, "a proxy's 403": hiding(403), "a proxy's 404": hiding(404) }
  for (const [name, send] of Object.entries(fronts)) {
    await check(`${name} without tokens and listing`, async (prefix) => {
      const site = new Site({ url, fetch: send }, prefix, { follow: true })
      if (send === fetch) await assert.rejects(site.names(), { code: "auth-disabled" })
      const tabs = [site.open(), site.open()]
      await tabs[0].stopReply()
      await site.exchange(tabs[0], "1", "A")
      await rests(tabs[1], ["1", "A"])
      await site.begin(tabs[1], "2", "B")
      await Promise.all(tabs.map((tab) => tab.close()))
      await site.delete()
      await site.idle()
      for (const name of [`${prefix}/@headwater-turns-0`, ...site.turns.map((turn) => turn.name)]) {
        await assert.rejects(site.streams.history(name), { code: "not-found" })
      }
    })
  }
}
