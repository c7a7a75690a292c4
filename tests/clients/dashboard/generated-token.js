// A node that requires tokens has generated its admin token, and the page says where that is.
import assert from "node:assert/strict"
import { adminUrl, button, card, fitsPhone, inBrowser, parameters, sees } from "./page.js"

await inBrowser(async (page) => {
  await page.goto(`${adminUrl}/#/policies`)
  await sees(page, "the file admin-token of its data directory")
  assert.equal(await page.getByRole("alert").count(), 0)
  await fitsPhone(page)

  await page.getByLabel("Admin token").fill(parameters[0])
  await button(page, "Sign in").click()
  await sees(card(page, "Active policy"), "least-ratio")
})
