// Two tabs that follow their chat.
import assert from "node:assert/strict"
import { check, eventually, gate } from "../common.js"
import { asJson, rests, shows, Site } from "./site.js"

export async function checkFollowing(options) {
  function checkTabs(name, settings, body) {
    return check(name, async (prefix) => {
      const site = new Site(options, prefix, { follow: true, stopPrevious: true, ...settings })
      const tabs = [site.open(), site.open()]
      await Promise.all(tabs.map(({ resumed }) => resumed))
      await body(site, ...tabs)
      await eventually(() => assert.deepEqual(asJson(tabs[0].messages), asJson(tabs[1].messages)))
      await Promise.all(tabs.map((tab) => tab.close()))
    })
  }

  await checkTabs("a tab shows another's question, answer, regenerate and edit", {}, async (site, first, second) => {
    // Longer than an opening, so that later ones begin after it.
    const long = "1".repeat(20_000)
    const run = await site.begin(first, long, "A")
    await shows(second, [long, "A"])
    assert.equal(second.status, "streaming")
    run.end()
    await site.exchange(second, "2", "B")
    void second.regenerate()
    const regenerated = await site.run(2)
    regenerated.say("C").end()
    await rests(first, [long, "A", "2", "C"])
    void first.sendMessage({ text: "edited", messageId: first.messages[0].id })
    const edited = await site.run(3)
    edited.say("D").end()
    await rests(second, ["edited", "D"])
  })

  await checkTabs("a tool runs once for two tabs", {}, async (site, first, second) => {
    await site.exchange(first, "1", "A")
    await rests(second, ["1", "A"])
    const run = await site.begin(first, "2", "B")
    run.end("locate")
    const located = await site.run(2)
    located.end("pay")
    for (const tab of [first, second]) await rests(tab, ["1", "A", "2", "B[output-available][approval-requested]"])
    await Promise.all([first.approve(), second.approve()])
    const paid = await site.run(3)
    paid.say("C").end()
    for (const tab of [first, second]) await rests(tab, ["1", "A", "2", "B[output-available][output-available]C"])
    assert.deepEqual([site.toolCalls.length, site.runs.length], [2, 4])
  })

  const accept = ({ messages }) => assert.doesNotMatch(JSON.stringify(messages), /rude/)
  await checkTabs("a refused question is neither stored nor shown", { accept }, async (site, first, second) => {
    await first.sendMessage({ text: "rude" })
    await site.exchange(second, "1", "A")
    await rests(second, ["1", "A"])
    assert.doesNotMatch(await site.stored(), /rude/)
  })

  const accepted = gate()
  await checkTabs("a question that is stopped at once", { accept: () => accepted }, async (site, first, second) => {
    first.ask("1")
    await eventually(() => assert.equal(site.turns.length, 1))
    await first.stopReply()
    accepted.open()
    await rests(second, ["1"])
  })

  await checkTabs("a stale page catches up, and following outlasts the record", {}, async (site, first, second) => {
    await site.exchange(first, "1", "A")
    const cached = asJson(site.saved)
    await site.exchange(first, "2", "B")
    await site.exchange(first, "3", "C")
    await rests(second, first.texts)
    await site.streams.delete(site.turns[1].name)
    const stale = site.open(cached)
    await rests(stale, first.texts)
    await stale.close()
    for (const name of await site.names()) await site.streams.delete(name)
    await site.exchange(first, "4", "D")
  })

  await check("a hidden tab holds no connection, and catches up", async (prefix) => {
    const page = (globalThis.document = new EventTarget())
    const set = (visibilityState) =>
      Object.assign(page, { visibilityState }).dispatchEvent(new Event("visibilitychange"))
    const site = new Site(options, prefix, { follow: true })
    const reads = []
    const connections = () => reads.filter(({ signal, ended }) => !signal.aborted && !ended).length
    async function counting(url, init) {
      if (!url.includes("live=sse")) return await site.fetch(url, init)
      const read = { signal: init.signal, ended: false }
      reads.push(read)
      const response = await fetch(url, init)
      return new Response(
        response.body.pipeThrough(new TransformStream({ flush: () => (read.ended = true) })),
        response,
      )
    }
    const [sender, tab] = [site.open(), site.open(undefined, { fetch: counting })]
    const run = await site.begin(sender, "1", "A")
    await shows(tab, ["1", "A"])
    assert.notEqual(connections(), 0)
    set("hidden")
    run.say("a").end()
    await rests(sender, ["1", "Aa"])
    await site.exchange(sender, "2", "B")
    assert.deepEqual([connections(), tab.texts], [0, ["1", "A"]])
    set("visible")
    await rests(tab, ["1", "Aa", "2", "B"])
    await Promise.all([sender.close(), tab.close()])
    assert.equal(connections(), 0)
  })
}
