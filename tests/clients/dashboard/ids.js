// Two nodes whose ids are the same as JavaScript numbers. Parameters: the ids, of which the first serves the page.
import assert from "node:assert/strict"
import {
  adminUrl,
  append,
  button,
  card,
  confirm,
  eventually,
  fitsPhone,
  inBrowser,
  open,
  parameters,
  place,
  sees,
  step,
} from "./page.js"

await inBrowser(async (page) => {
  const ownerOf = async (name) =>
    /"owner":\s*(\d+)/.exec(await (await fetch(`${adminUrl}/admin/streams${name}`)).text())[1]
  /** Waits until the long numbers in the text and the attributes of `scope` are exactly the ids. */
  const showsBoth = (scope) =>
    eventually(async () =>
      assert.deepEqual(new Set((await scope.innerHTML()).match(/\b\d{20}\b/g)), new Set(parameters)),
    )
  await place(["/a"])
  const owner = await ownerOf("/a")
  const other = parameters.find((id) => id !== owner)

  step("transfer")
  await page.goto(`${adminUrl}/#/streams?name=/a`)
  await sees(page, `Served by node ${parameters[0]}`)
  await sees(card(page, "Stream"), `Node ${owner}`)
  await button(page, "Transfer…").click()
  await page.getByLabel("Target node").selectOption(other)
  await fitsPhone(page)
  await confirm(page, "Transfer")
  await eventually(async () => assert.equal(await ownerOf("/a"), other))
  await showsBoth(card(page, "Why it is here"))

  step("traffic")
  await append("/a", "more\n")
  await open(page, "Traffic")
  await showsBoth(card(page, "Appends per second"))
  await showsBoth(page.locator("main"))
  await fitsPhone(page)

  step("preview")
  await open(page, "Policies")
  await showsBoth(page.locator(".columns").first())
  await fitsPhone(page)

  step("drain")
  await open(page, "Overview")
  await button(page, `Drain node ${other}`).click()
  await sees(page.getByRole("dialog"), `A drain of node ${other} would leave 0 of`)
  await confirm(page, "Drain")
  await eventually(async () => assert.equal(await ownerOf("/a"), owner))
  await showsBoth(page.locator("main"))
  await eventually(async () => assert.equal(await card(page, "Nodes").getByText("Leader").count(), 1))
  await fitsPhone(page)
})
