// An activation fails closed unless the user chooses otherwise.
import assert from "node:assert/strict"
import { activeSettings, addRules, submit } from "./deployed.js"
import { admin, button, card, fitsPhone, inBrowser, sees, step } from "./page.js"

await inBrowser(async (page) => {
  const dialog = page.getByRole("dialog")
  async function propose(config) {
    await page.getByLabel("Configuration text").fill(config)
    await button(page, "Activate…").click()
  }
  const limit = async () => (await admin("policies")).policies.find(({ name }) => name === "rules").rollback_after
  await page.goto(await addRules())
  await sees(card(page, "Active policy"), "the native rule decides")

  step("the default")
  await propose("# 1")
  await sees(dialog, "The failure mode changes from fallback to refuse")
  await fitsPhone(page)
  assert.equal((await submit(page, "Activate")).on_failure, undefined)
  assert.equal((await activeSettings()).on_failure, "refuse")
  await sees(card(page, "Active policy"), "refused with 503")

  step("a chosen fallback")
  await propose("# 2")
  await sees(dialog, "refused with 503, as now")
  await page.getByLabel("Failure mode").selectOption("fallback")
  await sees(dialog, "The failure mode changes from refuse to fallback")
  await submit(page, "Activate")
  assert.equal((await activeSettings()).on_failure, "fallback")
  await sees(card(page, "Active policy"), "the native rule decides")

  step("the next activation does not inherit it")
  await propose("# 3")
  await submit(page, "Activate")
  assert.equal((await activeSettings()).on_failure, "refuse")
  await sees(card(page, "Active policy"), "refused with 503")

  step("a limit of failures is inherited only with a chosen fallback")
  await propose("# 4")
  await page.getByLabel("Failure mode").selectOption("fallback")
  await page.getByLabel("Roll back after").fill("7")
  await submit(page, "Activate")
  await sees(card(page, "Active policy"), "the native rule decides")
  await propose("# 5")
  await sees(dialog, "The failure mode changes from fallback to refuse")
  await page.getByLabel("Failure mode").selectOption("fallback")
  await sees(dialog, "the native rule decides, as now")
  assert.equal(await page.getByLabel("Roll back after").inputValue(), "7")
  await submit(page, "Activate")
  assert.deepEqual([(await activeSettings()).on_failure, await limit()], ["fallback", 7])
})
