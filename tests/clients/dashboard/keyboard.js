// Drains a node and gets around the page with the keyboard alone.
import assert from "node:assert/strict"
import {
  admin,
  adminUrl,
  append,
  button,
  card,
  eventually,
  inBrowser,
  numbered,
  ownedBy,
  place,
  sees,
  showsColumns,
  step,
} from "./page.js"

await inBrowser(async (page) => {
  const dialog = page.getByRole("dialog")
  const row = page.getByRole("row", { name: /^Node 2/ })
  const isFocused = (target) => target.evaluate((element) => element.matches(":focus-visible"))
  async function activate(target) {
    await target.waitFor()
    for (let presses = 0; !(await isFocused(target)); presses++) {
      assert.ok(presses < 60, `Tab does not reach ${target}`)
      await page.keyboard.press("Tab")
    }
    await page.keyboard.press("Enter")
  }
  const changes = []
  const isChange = (request) => request.method() !== "GET" && !request.url().endsWith("/rehearse")
  page.on("request", (request) => isChange(request) && changes.push(request.url()))
  await place(numbered("/s/", 6))
  await page.goto(adminUrl)

  step("live traffic")
  await eventually(async () => {
    await append("/s/00", "more\n")
    assert.ok(Number(await card(page, "Throughput").getByRole("definition").first().textContent()) > 0)
    assert.match(await card(page, "Append latency").getByRole("definition").last().textContent(), /\d m?s$/)
  })

  step("cancel a drain")
  const drain = button(page, "Drain node 2")
  // Enter lands on Cancel, so pressing it twice by accident does no harm.
  for (const key of ["Escape", "Enter"]) {
    await activate(drain)
    await sees(dialog, "Drain node 2?")
    await page.keyboard.press(key)
    await page.locator("dialog").waitFor({ state: "detached" })
    assert.ok(await isFocused(drain))
  }
  assert.deepEqual(changes, [])
  assert.equal((await admin("nodes/2")).draining, false)
  await ownedBy("/s/", [1, 2])

  step("drain")
  await activate(drain)
  await activate(button(dialog, "Drain"))
  await sees(row, "Drained")
  await ownedBy("/s/", [1])
  await sees(card(page, "Events"), /node 2.*drain|drain.*node 2/i)

  step("undrain")
  await activate(button(page, "Undrain node 2"))
  await activate(button(dialog, "Undrain"))
  await showsColumns(page, "Streams by node", ["Node 1: 6 streams, fair share 3", "Node 2: 0 streams, fair share 3"])
  await sees(card(page, "Placement"), "Node 1 is 100% above")

  step("switch the theme")
  const background = () => page.locator("body").evaluate((body) => globalThis.getComputedStyle(body).backgroundColor)
  const light = await background()
  await page.emulateMedia({ colorScheme: "dark" })
  await button(page, "Use the light theme").waitFor()
  assert.notEqual(await background(), light)
  await activate(button(page, "Use the light theme"))
  await page.reload()
  await button(page, "Use the dark theme").waitFor()
  assert.equal(await background(), light)

  step("open a stream and the policies")
  await activate(page.getByRole("link", { name: "Streams" }))
  await activate(page.getByRole("link", { name: "/s/03" }))
  await sees(page.getByRole("log"), "first")
  await activate(page.getByRole("link", { name: "Policies" }))
  await activate(page.getByRole("link", { name: /^native/ }))
  await activate(button(page, "Activate…"))
  await sees(dialog, "Activate native?")
})
