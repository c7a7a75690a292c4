// The record of turns: stops, repeated requests, numbers, and the chats and pages of release 0.1.4.
import assert from "node:assert/strict"
import { check, collect, eventually, gate, range, readUrl, silentAfter } from "../common.js"
import { API } from "./sdk.js"
import { question, rests, shows, Site } from "./site.js"

const onRun = (run) => run.say("A").end()
const isAdmission = (init) => "stream-expected-offset" in init.headers || (init.method === "PUT" && init.body)

export async function checkTurns(options) {
  await check("a stop ends every running reply", async (prefix) => {
    const site = new Site(options, prefix)
    const tab = site.open()
    const runs = [await site.begin(tab, "1", "A"), await site.begin(tab, "2", "B"), await site.begin(tab, "3", "C")]
    runs[2].end()
    runs[0].say("a")
    await shows(tab, ["1", "Aa", "2", "B", "3", "C"])
    await tab.stopReply()
    await site.idle()
  })

  await check("a new message stops the previous reply, whose late save is refused", async (prefix) => {
    const site = new Site(options, prefix, { stopPrevious: true })
    const tab = site.open()
    await site.begin(tab, "1", "A")
    await site.exchange(tab, "2", "B")
    assert.deepEqual(site.open().texts, ["1", "A", "2", "B"])
  })

  await check("concurrent turns get consecutive numbers, and only the last goes on", async (prefix) => {
    const site = new Site(options, prefix, { stopPrevious: true })
    await Promise.all(range(6).map((index) => site.post([question(`q${index}`)])))
    await eventually(() => {
      const turns = site.turns.toSorted((a, b) => a.turn - b.turn)
      const found = turns.map(({ turn, signal }) => [turn - turns[0].turn, signal.aborted])
      assert.deepEqual(
        found,
        range(6).map((index) => [index, index < 5]),
      )
    })
    await site.open().stopReply()
  })

  await check("the same turn runs once, but a regenerate and an edit are new", async (prefix) => {
    const site = new Site(options, prefix, { onRun })
    const links = await Promise.all(range(6).map(() => site.post([question("q")])))
    await site.post([question("q"), question("later", "q")])
    await site.idle()
    links.push(await site.post([question("q")]))
    assert.deepEqual([new Set(links.map(({ reply }) => reply)).size, site.runs.length], [1, 2])
    await site.post([question("q")], "regenerate-message")
    await site.post([question("q", "edited")])
    await site.post([question("q")])
    await site.idle()
    assert.equal(site.runs.length, 5)
  })

  await check("a turn runs once if the response to its admission is lost", async (prefix) => {
    let admissions = 0
    async function lossy(url, init) {
      const response = await fetch(url, init)
      if (isAdmission(init) && ++admissions % 2 === 1) throw new Error("lost")
      return response
    }
    const site = new Site({ ...options, fetch: lossy }, prefix)
    for (const text of ["1", "2"]) await site.exchange(site.open(), text, "A")
    assert.deepEqual([admissions, site.runs.length], [4, 2])
  })

  await check("a first turn runs once if the create of its reply is slow or refused", async (prefix) => {
    for (const refusal of [undefined, new Response(null, { status: 507 })]) {
      const created = gate()
      let creates = 0
      async function slow(url, init) {
        const isHeld = init.method === "PUT" && !init.body && ++creates === 1
        return (isHeld && (refusal ?? (await created))) || fetch(url, init)
      }
      const site = new Site({ ...options, fetch: slow }, `${prefix}/${refusal?.status}`, { onRun })
      const first = site.post([question("q")])
      if (refusal) await assert.rejects(first, { status: 507 })
      await eventually(async () => assert.equal((await site.names()).length, 1))
      await site.post([question("q")])
      created.open()
      await site.idle()
      assert.equal(site.runs.length, 1)
    }
  })

  await check("a turn that cannot be admitted runs no model", async (prefix) => {
    const full = async (url, init) => (isAdmission(init) ? new Response(null, { status: 507 }) : fetch(url, init))
    const site = new Site({ ...options, fetch: full }, prefix)
    await assert.rejects(site.post([question("q")]), { status: 507 })
    await eventually(async () => assert.equal((await site.streams.history((await site.names())[0])).reason, "failed"))
    assert.deepEqual(site.turns, [])
  })

  await check("the application chooses the text of an error, and the failed turn may run again", async (prefix) => {
    const errors = [new RangeError("Your quota is spent."), new Error("a secret")]
    const accept = () => errors.length > 0 && Promise.reject(errors.shift())
    const errorText = (error) => (error instanceof RangeError ? error.message : undefined)
    const site = new Site(options, prefix, { accept, errorText, onRun })
    const tab = site.open()
    await tab.resumed
    await tab.sendMessage({ text: "1" })
    assert.equal(tab.error.message, "Your quota is spent.")
    await tab.sendMessage()
    assert.equal(tab.error.message, "The reply ended early: failed.")
    await tab.sendMessage()
    await rests(tab, ["1", "A"])
    assert.doesNotMatch(await site.stored(), /secret/)
  })

  await check("an application sends only the last message", async (prefix) => {
    const site = new Site(options, prefix, { onRun, follow: true })
    const prepareSendMessagesRequest = async ({ api, messages, body, headers, requestMetadata }) => ({
      api: `${api}?prepared`,
      headers: { ...headers, "x-metadata": requestMetadata },
      body: { ...body, message: messages.at(-1) },
    })
    const tab = site.open(undefined, { prepareSendMessagesRequest, body: () => ({ a: 1 }), headers: { "x-user": "7" } })
    const other = site.open()
    await tab.sendMessage({ text: "1" })
    await tab.sendMessage({ text: "2" }, { body: { b: 2 }, metadata: "m" })
    const { body, messages, request } = site.turns[1]
    const message = question(tab.messages[2].id, "2")
    assert.deepEqual([body, messages], [{ a: 1, b: 2, message }, [message]])
    assert.deepEqual([request.headers.get("x-user"), request.headers.get("x-metadata")], ["7", "m"])
    assert.match(request.url, /\?prepared&/)
    await tab.regenerate()
    assert.equal(site.runs.length, 3)
    await eventually(() => assert.equal(other.lastMessage?.id, tab.lastMessage.id))
    await rests(other, ["1", "A", "2", "A"])
    await Promise.all([tab.close(), other.close()])
  })

  await check("the record has the ttl and no text, and needs no listing", async (prefix) => {
    const forbidden = () => Response.json({ code: "forbidden" }, { status: 403 })
    const unlisted = async (url, init) => (url.includes("/__ds/streams?") ? forbidden() : fetch(url, init))
    const site = new Site({ ...options, fetch: unlisted }, prefix, { ttl: 3600 })
    await site.streams.create(`${prefix}/turns`)
    await site.exchange(site.open(), "a private question", "A")
    assert.doesNotMatch(await site.stored(), /private/)
    assert.deepEqual((await site.streams.history(`${prefix}/turns`)).messages, [])
    const { headers } = await fetch(await site.streams.signUrl(`${prefix}/@headwater-turns-0`), { method: "HEAD" })
    assert.equal(headers.get("stream-ttl"), "3600")
  })

  await check("a chat goes on after its streams have expired or were closed", async (prefix) => {
    const site = new Site(options, prefix)
    await site.exchange(site.open(), "1", "A")
    await site.streams.delete(site.turns[0].name)
    const tab = site.open({ messages: site.saved.messages.slice(0, 1) })
    await tab.resumed
    await tab.stopReply()
    await rests(tab, ["1"])
    for (const method of ["stop", "delete"]) {
      for (const name of await site.names()) await site.streams[method](name)
      await site.exchange(tab, method, "B")
      assert.ok(site.turns.at(-1).turn > site.turns.at(-2).turn)
    }
  })

  await check("the model waits for one write besides the create of its reply", async (prefix) => {
    const writes = []
    const bothCreates = gate()
    async function counting(url, init) {
      if (["PUT", "POST"].includes(init.method) && !/signed-urls|renew/.test(url)) writes.push(init.method)
      if (writes.length === 2) bothCreates.open()
      if (init.method === "PUT") await bothCreates
      return await fetch(url, init)
    }
    const before = []
    const settings = { stopPrevious: true, follow: true, onRun, accept: () => before.push(writes.join(" ")) }
    const site = new Site({ ...options, fetch: counting }, prefix, settings)
    for (const id of ["1", "2"]) {
      await site.post([question(id)])
      await site.idle()
      writes.length = 0
    }
    assert.deepEqual(before, ["PUT PUT", "PUT POST"])
  })

  await check("a chat of release 0.1.4 is resumed, continued and stopped", async (prefix) => {
    const site = new Site(options, prefix)
    const name = (index) => `${prefix}/00179000000000${index}-${"a".repeat(32)}`
    const chunks = (delta) => [
      { type: "start", messageId: delta },
      { type: "text-start", id: "0" },
      { type: "text-delta", id: "0", delta },
    ]
    await site.streams.write(name(1), () => chunks("A"))
    const first = site.open({ messages: [question("1")] })
    await rests(first, ["1", "A"])
    const saved = [question("1"), { ...first.lastMessage, id: "" }]
    const second = site.open({ messages: saved })
    await second.resumed
    assert.deepEqual(second.messages, saved)

    const writing = site.streams.write(name(2), silentAfter(chunks("B")).source)
    await writing.created
    const third = site.open({ messages: [...saved, question("2")] })
    await shows(third, ["1", "A", "2", "B"])
    await site.begin(third, "3", "C")
    await third.stopReply()
    assert.equal((await writing).reason, "stopped")
    await site.idle()
  })

  await check("the requests of a page of release 0.1.4", async (prefix) => {
    const site = new Site(options, prefix, { follow: true })
    const get = async (query) => (await site.fetch(`${API}?id=chat${query}`)).json()
    const { reply, url } = await site.post([question("q")])
    for await (const { type } of readUrl(url)) if (type === "start") break
    const latest = await get("")
    assert.deepEqual([latest.reply, latest.ended], [reply, false])
    await site.fetch(`${API}?id=chat&reply=${reply}`, { method: "DELETE" })
    assert.deepEqual(await collect(readUrl((await get(`&reply=${reply}`)).url)), await collect(readUrl(url)))
    assert.equal((await get("")).ended, true)
  })
}
