// The audit log has the configurations that rollbacks have replaced.
import assert from "node:assert/strict"
import { activeSettings, addRules, ban, deploy, submit } from "./deployed.js"
import { admin, adminUrl, button, card, eventually, fitsPhone, inBrowser, step } from "./page.js"

const FIRST = `# <b>first</b>\n${ban("/audit/")}`
const SECOND = FIRST + ban("/billing/")

await inBrowser(async (page) => {
  const editor = page.getByLabel("Configuration text")
  const shows = (text) => eventually(async () => assert.equal(await editor.inputValue(), text))
  const rollbacks = card(page, "Audit log").getByRole("listitem").filter({ hasText: "Rolled back" })
  await addRules()
  for (const config of [FIRST, SECOND]) await deploy(config)
  await admin("policies/rollback", {})
  await admin("policies/rollback", {})
  await page.goto(`${adminUrl}/#/policies`)

  step("each rollback shows what it replaced, as text")
  for (const [index, config] of [FIRST, SECOND].entries()) {
    await rollbacks.nth(index).getByText("Show the configuration").click()
    assert.equal(await rollbacks.nth(index).locator("pre").textContent(), config)
  }
  assert.equal(await rollbacks.locator("b").count(), 0)
  await fitsPhone(page)

  step("it becomes the draft, and the earlier draft can be restored")
  await button(rollbacks.nth(1), "Use as draft").click()
  await shows(SECOND)
  await button(rollbacks.nth(0), "Use as draft").click()
  await shows(FIRST)
  await button(page, "Restore draft").click()
  await shows(SECOND)
  await button(page, "Activate…").click()
  await submit(page, "Activate")
  assert.equal((await activeSettings()).config, SECOND)
})
