// The editor stays in place and keeps its draft, and a shadow is activated as it was shadowed.
import assert from "node:assert/strict"
import { activeSettings, addRules, ban, deploy, submit } from "./deployed.js"
import { admin, adminUrl, button, card, confirm, eventually, fitsPhone, inBrowser, sees, step } from "./page.js"

const DRAFT = '[[place]]\nprefix = "/"\nprefer = { disk = "nvme" }\n'

await inBrowser(async (page, { newPage }) => {
  const [editor, preview] = [page.getByLabel("Configuration text"), card(page, "Preview")]
  const shows = (text, field = editor) => eventually(async () => assert.equal(await field.inputValue(), text))
  const badge = (text) => card(page, "Configuration").getByText(text, { exact: true }).waitFor()
  async function staysInPlace() {
    await badge("Valid")
    await editor.click()
    await editor.press("Control+End")
    await editor.evaluate((field) => {
      globalThis.boxes = new Set()
      const measure = () => {
        globalThis.boxes.add(JSON.stringify(field.getBoundingClientRect()))
        globalThis.requestAnimationFrame(measure)
      }
      measure()
    })
    await page.keyboard.type("[[place]")
    await badge("Invalid")
    await page.keyboard.type(']\nprefix = "/gpu/"\nrequire.kind = "gpu"')
    await sees(preview, "Rehearsal failed")
    const boxes = await page.evaluate(() => [...globalThis.boxes])
    assert.equal(boxes.length, 1, boxes.join("\n"))
    await button(page, "Discard draft").click()
  }
  await admin("nodes/2", { labels: { disk: "nvme" } })
  const address = await addRules()
  await page.goto(address)
  await sees(preview, "An example from your prefixes")
  const example = await editor.inputValue()

  step("the first valid preview")
  for (const width of [1280, 800]) {
    await page.setViewportSize({ width, height: 900 })
    await editor.fill("[[place]")
    await page.reload()
    await badge("Invalid")
    await page.getByRole("list", { name: "Present placement" }).getByRole("listitem").first().waitFor()
    const top = () => editor.evaluate((field) => field.getBoundingClientRect().top + globalThis.scrollY)
    const before = await top()
    await editor.fill(DRAFT)
    await badge("Valid")
    assert.equal(await top(), before)
  }
  await page.setViewportSize({ width: 1280, height: 900 })
  await button(page, "Discard draft").click()

  step("typing into the example")
  await staysInPlace()
  await shows(example)

  step("line numbers follow the text")
  const numbers = page.locator(".numbered pre")
  await editor.fill("#\n".repeat(59))
  await editor.press("Control+End")
  assert.deepEqual((await numbers.textContent()).trim().split("\n").slice(-2), ["59", "60"])
  const scrolled = (element) => element.evaluate((it) => it.scrollTop)
  await eventually(async () => assert.ok((await scrolled(editor)) > 0))
  await eventually(async () => assert.equal(await scrolled(numbers), await scrolled(editor)))
  await fitsPhone(page)

  step("a draft survives a reload and the example")
  await editor.fill(DRAFT)
  await page.reload()
  await shows(DRAFT)
  await button(page, "Use example").click()
  await shows(example)
  await page.reload()
  await button(page, "Restore draft").click()
  await shows(DRAFT)
  await sees(preview, "Placements of new streams: 3")
  await fitsPhone(page)

  step("another tab shows what is shadowed")
  await button(page, "Shadow…").click()
  await confirm(page, "Start shadowing")
  const other = await newPage(adminUrl)
  await other.goto(address)
  await shows(DRAFT, other.getByLabel("Configuration text"))
  await other.close()

  step("the report activates what was shadowed, whatever the editor has")
  await button(page, "Use example").click()
  await page.reload()
  await shows(example)
  await fitsPhone(page)
  await button(card(page, "Shadow report"), "Activate the shadow…").click()
  await submit(page, "Activate")
  assert.equal((await activeSettings()).config, DRAFT)
  await button(page, "Discard draft").click()

  step("typing into the active configuration")
  await deploy(ban("/audit/"))
  for (const width of [1280, 950, 360]) {
    await page.setViewportSize({ width, height: 900 })
    await page.reload()
    await staysInPlace()
  }
})
