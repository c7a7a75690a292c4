// `authorize` refuses a following page for a while.
import assert from "node:assert/strict"
import { check, eventually } from "../common.js"
import { rests, Site } from "./site.js"

/** Loads a page that counts its follower's refusals. */
function openCounting(site, saved) {
  const tab = site.open(saved, { onRetry: ({ status }) => (tab.refusals += Number(status === 403)) })
  return Object.assign(tab, { refusals: 0 })
}

export async function checkRefusals(options) {
  for (const turn of [0, undefined]) {
    await check(`a page that is refused at first catches up, initialTurn ${turn}`, async (prefix) => {
      let isKnown = false
      const authorize = ({ headers }) => (isKnown || headers.has("x-sender") ? prefix : undefined)
      const site = new Site(options, prefix, { follow: true, authorize })
      const [sender, tab] = [
        site.open(undefined, { headers: { "x-sender": "1" } }),
        openCounting(site, { messages: [], turn }),
      ]
      // Longer than an opening, so that the last turn does not bring the first.
      const long = "1".repeat(20_000)
      await site.exchange(sender, long, "A")
      await site.exchange(sender, "2", "B")
      await eventually(() => assert.ok(tab.refusals >= 2))
      isKnown = true
      await rests(tab, [long, "A", "2", "B"])
      await site.exchange(tab, "3", "C")
      await rests(sender, [long, "A", "2", "B", "3", "C"])
      await Promise.all([sender.close(), tab.close()])
    })
  }

  await check("a page that is refused a turn shows it later, and does not run its tool", async (prefix) => {
    let isRefusing = false
    const authorize = ({ headers }) => (!isRefusing || headers.has("x-sender") ? prefix : undefined)
    const site = new Site(options, prefix, { follow: true, authorize })
    const [sender, early] = [site.open(undefined, { headers: { "x-sender": "1" } }), openCounting(site)]
    await site.exchange(sender, "1", "A")
    await rests(early, ["1", "A"])
    isRefusing = true
    const late = openCounting(site)
    const run = await site.begin(sender, "2", "B")
    await eventually(() => assert.ok(early.refusals > 0 && late.refusals > 0))
    isRefusing = false
    for (const tab of [early, late]) await eventually(() => assert.deepEqual(tab.texts, ["1", "A", "2", "B"]))
    run.end("locate")
    const located = await site.run(2)
    located.say("C").end()
    for (const tab of [sender, early, late]) await rests(tab, ["1", "A", "2", "B[output-available]C"])
    assert.equal(site.toolCalls.length, 1)
    await Promise.all([sender, early, late].map((tab) => tab.close()))
  })
}
