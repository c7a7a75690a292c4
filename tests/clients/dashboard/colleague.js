// A colleague activates other rules while a dialog or a draft is open.
import assert from "node:assert/strict"
import { activeSettings, addRules, ban, deploy, submit } from "./deployed.js"
import { button, card, eventually, fitsPhone, inBrowser, sees, step } from "./page.js"

const CHANGED = "active policy or its configuration has changed"

await inBrowser(async (page) => {
  const [dialog, editor] = [page.getByRole("dialog"), page.getByLabel("Configuration text")]
  const preview = card(page, "Preview")
  let theirs = ban("/audit/")
  const addBan = (prefix) => deploy((theirs += ban(prefix)))
  async function isRefused(verb) {
    await button(dialog, verb).click()
    await sees(dialog.getByRole("alert"), CHANGED)
    await sees(dialog.getByRole("alert"), "nothing was changed")
    assert.equal(await dialog.getByText("Rehearsal passed").count(), 0)
    assert.equal((await activeSettings()).config, theirs)
    await button(dialog, "Cancel").click()
  }
  const address = await addRules()
  await deploy(theirs)
  await page.goto(address)

  step("an open rollback")
  await button(page, "Roll back…").click()
  await addBan("/one/")
  await isRefused("Roll back")
  await eventually(async () => assert.equal(await editor.inputValue(), theirs))

  step("an open activation")
  const mine = `# mine\n${theirs}`
  await editor.fill(mine)
  await button(page, "Activate…").click()
  await sees(dialog, "Rehearsal passed")
  await addBan("/two/")
  await isRefused("Activate")

  step("a draft, also after a reload")
  await page.reload()
  await sees(preview, `${CHANGED} since this draft began`)
  await sees(preview.locator("del"), "/two/")
  assert.equal(await editor.inputValue(), mine)
  await fitsPhone(page)
  await editor.fill(`# mine\n${theirs}`)
  await button(page, "Activate…").click()
  await sees(dialog.getByRole("alert"), CHANGED)
  await dialog.getByText("Rehearsing…").waitFor({ state: "detached" })
  assert.equal(await dialog.getByText("Rehearsal passed").count(), 0)
  assert.ok(await button(dialog, "Activate").isDisabled())
  await button(dialog, "Cancel").click()

  step("a draft that is kept")
  await button(preview, "Keep draft").click()
  await button(page, "Activate…").click()
  await submit(page, "Activate")
  assert.equal((await activeSettings()).config, `# mine\n${theirs}`)
  await preview.getByText("Active", { exact: true }).waitFor()

  step("an open return to the native rule")
  await page.getByRole("link", { name: /^native/ }).click()
  await preview.getByRole("heading", { name: "native" }).waitFor()
  await button(page, "Activate…").click()
  await sees(dialog, "Rehearsal failed")
  await addBan("/three/")
  await isRefused("Activate")
})
