// The busiest streams, and charts that show what happened before the page was opened.
import assert from "node:assert/strict"
import { admin, adminUrl, append, card, eventually, fitsPhone, inBrowser, open, place, sees, step } from "./page.js"

const NOISY = "/t/noisy/<b>"

/** The highest value that the pointer finds in a chart. */
async function peak(chart) {
  const { x, y, width, height } = await chart.locator(".u-over").boundingBox()
  let highest = 0
  for (let left = 1; left < width; left += width / 40) {
    await chart.page().mouse.move(x + left, y + height / 2)
    const values = await chart.getByRole("definition").allTextContents()
    highest = Math.max(highest, Number(values[0]) || 0)
  }
  return highest
}

await inBrowser(async (page) => {
  const rows = (name) => page.getByRole("table", { name }).getByRole("rowheader").allTextContents()
  const past = async () => (await admin("traffic/history")).readings.map(({ nodes }) => nodes[0].appends)
  await place(["/t/quiet/a", NOISY])
  for (let turn = 0; turn < 40; turn++) await append(NOISY, "more\n")
  await eventually(async () => assert.equal((await past()).at(-1), 42))

  step("a new page shows earlier appends")
  await page.goto(adminUrl)
  await eventually(async () => assert.ok((await peak(card(page, "Throughput"))) > 0))

  step("a reload keeps them although the node has forgotten")
  await page.route("**/traffic/history", (route) => route.fulfill({ json: { readings: [] } }))
  await page.reload()
  await open(page, "Traffic")
  await eventually(async () => assert.ok((await peak(card(page, "Appends per second"))) > 0))

  step("the busiest streams and prefixes")
  await eventually(async () => {
    for (const name of [NOISY, NOISY, "/t/quiet/a"]) await append(name, "more\n")
    assert.deepEqual(await rows("Busiest streams"), ["/t/noisy/%3Cb%3E", "/t/quiet/a"])
    assert.deepEqual(await rows("Busiest prefixes"), ["/t/", "/t/noisy/", "/t/quiet/"])
  })
  await fitsPhone(page)

  step("one prefix, and then its stream")
  await page.getByRole("link", { name: "/t/quiet/", exact: true }).click()
  await sees(card(page, "Owners"), "1 active stream, 0% forwarded")
  await page.getByRole("link", { name: "/t/quiet/a" }).click()
  await sees(page.getByRole("log"), "more")
})
