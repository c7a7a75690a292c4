// Signs in with a wrong token, the read-only one and the operator's.
import assert from "node:assert/strict"
import { adminUrl, button, card, confirm, fitsPhone, inBrowser, open, parameters, place, sees, step } from "./page.js"

const [operator, reader] = parameters

await inBrowser(async (page) => {
  const requests = []
  page.on("request", (request) => requests.push(request))
  async function signIn(token) {
    await page.getByLabel("Admin token").fill(token)
    await button(page, "Sign in").click()
  }
  async function offersNoAction(example) {
    assert.ok(await button(page, example).isDisabled())
    assert.deepEqual(await page.locator("main button:enabled").allTextContents(), [])
  }
  await place(["/secret"])
  await page.goto(adminUrl)

  step("a wrong token")
  await signIn("wrong")
  await sees(page.getByRole("alert"), "invalid bearer token")
  await fitsPhone(page)

  step("the reader")
  await signIn(reader)
  await sees(page, "Read-only")
  await offersNoAction("Drain node 1")
  await fitsPhone(page)
  await open(page, "Streams")
  await page.getByRole("link", { name: "/secret" }).click()
  await sees(card(page, "Messages"), "requires the operator's token")
  await offersNoAction("Transfer…")
  await open(page, "Subscriptions")
  await sees(page, "There are no subscriptions")
  await open(page, "Policies")
  await page.getByRole("link", { name: /^native/ }).click()
  await offersNoAction("Activate…")
  assert.deepEqual(
    requests.filter((request) => request.method() !== "GET"),
    [],
  )

  step("the token survives a reload, but not signing out")
  await page.reload()
  await button(page, "Sign out").click()
  await page.getByLabel("Admin token").waitFor()
  assert.equal(await page.evaluate(() => globalThis.sessionStorage.length), 0)

  step("the operator")
  await signIn(operator)
  await button(page, "Activate…").click()
  await confirm(page, "Activate")
  await sees(card(page, "Active policy"), "native")
  assert.deepEqual(await page.context().storageState(), { cookies: [], origins: [] })
  assert.ok(requests.every((request) => !request.url().includes(operator) && !request.url().includes(reader)))
})
