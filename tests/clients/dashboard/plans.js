// A colleague changes the cluster while the dialog for a rebalance, a drain or a shadow is open.
import assert from "node:assert/strict"
import { addRules, ban, deploy } from "./deployed.js"
import { admin, adminUrl, button, card, confirm, inBrowser, numbered, ownedBy, place, sees, step } from "./page.js"

await inBrowser(async (page) => {
  const dialog = page.getByRole("dialog")
  async function showsFirst(verb, plan) {
    await button(dialog, verb).click()
    await sees(dialog.getByRole("alert"), "The cluster has changed meanwhile")
    await sees(dialog, plan)
  }
  const setSlots = (node, slots) => admin(`nodes/${node}`, { slots })
  await setSlots(2, 0)
  await setSlots(3, 0)
  const address = await addRules()
  await place(numbered("/s/", 9))
  await setSlots(2, 1)
  await page.goto(adminUrl)

  step("a rebalance after a change of slots")
  await button(page, "Rebalance…").click()
  await sees(dialog, "moves 6 streams")
  await setSlots(3, 1)
  await showsFirst("Move streams", "moves 8 streams")
  await ownedBy("/", [1])

  step("new streams neither stop nor change the rebalance that is shown")
  await place(numbered("/new/", 6))
  await confirm(page, "Move streams")
  await sees(page, "Rebalance finished: 8 of 8 streams moved")

  step("a drain after a new rule")
  await admin("nodes/2", { labels: { land: "de" } })
  await place(["/de/a"])
  await button(page, "Drain node 2").click()
  await sees(dialog, "would leave 0 of")
  await deploy('[[place]]\nprefix = "/de/"\nrequire.land = "de"')
  await showsFirst("Drain", "would leave 1 of")

  step("a drain after the other nodes have lost their slots")
  await setSlots(1, 0)
  await setSlots(3, 0)
  await showsFirst("Drain", "No other node accepts streams")
  assert.equal((await admin("nodes/2")).draining, false)
  await button(dialog, "Cancel").click()

  step("a shadow after that of a colleague")
  const shadowed = async () => (await admin("policies")).shadow_config
  const shadow = (config) => admin("policies/shadow", { digest: "rules", config })
  await page.goto(address)
  await page.getByLabel("Configuration text").fill(ban("/mine/"))
  await button(page, "Shadow…").click()
  await shadow(ban("/theirs/"))
  await showsFirst("Start shadowing", "/theirs/")
  assert.equal(await shadowed(), ban("/theirs/"))
  await confirm(page, "Start shadowing")
  assert.equal(await shadowed(), ban("/mine/"))

  step("the end of a shadow that a colleague has replaced")
  await button(card(page, "Shadow report"), "Stop shadowing…").click()
  await shadow(ban("/later/"))
  await showsFirst("Stop", "/later/")
  assert.equal(await shadowed(), ban("/later/"))
})
