// An activation that lifts a rule needs consent. A rollback and the native rule act first, and then report it.
import assert from "node:assert/strict"
import { activeSettings, addRules, ban, deploy, submit } from "./deployed.js"
import { admin, button, card, fitsPhone, inBrowser, sees, step } from "./page.js"

const IN_EU = '[[place]]\nprefix = "/eu/"\nrequire = { region = "eu" }\n'
const KEPT = `# <b>kept</b>\n${ban("/billing/")}`

await inBrowser(async (page) => {
  const [dialog, editor] = [page.getByRole("dialog"), page.getByLabel("Configuration text")]
  const [consent, report] = [page.getByLabel("Lift these rules"), card(page, "Lifted rules")]
  async function liftsOnlyWithConsent(config, lifted) {
    await editor.fill(config)
    await sees(card(page, "Preview").getByRole("alert"), lifted)
    await button(page, "Activate…").click()
    await sees(dialog.getByRole("alert"), "Rehearsal failed")
    await sees(dialog.getByRole("alert"), lifted)
    assert.ok(await button(dialog, "Activate").isDisabled())
    await fitsPhone(page)
    await consent.check()
    const { check, allow_looser } = await submit(page, "Activate")
    assert.deepEqual([check, allow_looser, (await activeSettings()).config], [true, true, config])
    await card(page, "Preview").getByText("Active", { exact: true }).waitFor()
  }
  await admin("nodes/1", { labels: { region: "eu" } })
  const address = await addRules()
  await deploy(KEPT + ban("/audit/") + IN_EU)
  await page.goto(address)

  step("consent to lifting does not cover what else would break")
  await editor.fill(KEPT + IN_EU.replace('"eu" }', '"mars" }'))
  await button(page, "Activate…").click()
  await consent.check()
  await button(dialog, "Activate anyway").waitFor()
  await button(dialog, "Cancel").click()

  step("without a rehearsal, any rule may be lifted")
  await page.route("**/rehearse", (route) => route.fulfill({ status: 503, json: { detail: "too busy" } }))
  await editor.fill(KEPT)
  await button(page, "Activate…").click()
  await sees(dialog, "It may lift rules that are not listed here")
  assert.ok(await button(dialog, "Activate").isDisabled())
  assert.equal(await button(dialog, "Activate anyway").count(), 0)
  await consent.check()
  await button(dialog, "Activate anyway").waitFor()
  await button(dialog, "Cancel").click()
  await page.unroute("**/rehearse")

  step("a newly permitted node")
  await liftsOnlyWithConsent(KEPT + ban("/audit/"), /Lifts a rule: It permits node 2 for \/eu\//)

  step("a newly admitted request")
  await liftsOnlyWithConsent(KEPT, /Lifts a rule: It admits deletes of \/audit\//)

  step("a new ban needs no consent")
  await editor.fill(KEPT + ban("/eu/"))
  await button(page, "Activate…").click()
  await sees(dialog, "Rehearsal passed")
  assert.equal(await consent.count(), 0)
  assert.equal((await submit(page, "Activate")).allow_looser, false)
  await card(page, "Preview").getByText("Active", { exact: true }).waitFor()

  step("a rollback shows what returns, and then what it lifted")
  await button(page, "Roll back…").click()
  assert.equal(await dialog.getByLabel("Returning configuration").locator("pre").textContent(), KEPT)
  const removed = ban("/eu/").trim().split("\n")
  assert.deepEqual(
    await dialog.locator("ins, del").allTextContents(),
    removed.map((line) => `-${line}`),
  )
  assert.equal(await dialog.locator("b").count(), 0)
  await fitsPhone(page)
  await submit(page, "Roll back")
  await sees(report, /It admits deletes of \/eu\//)
  assert.equal((await activeSettings()).config, KEPT)
  await fitsPhone(page)
  await button(report, "Dismiss").click()
  await report.waitFor({ state: "detached" })

  step("the native rule waits for neither a rehearsal nor consent")
  await page.route("**/rehearse", () => {})
  await page.getByRole("link", { name: /^native/ }).click()
  await card(page, "Preview").getByRole("heading", { name: "native" }).waitFor()
  await button(page, "Activate…").click()
  await submit(page, "Activate")
  await sees(report, /It admits deletes of \/billing\//)
})
