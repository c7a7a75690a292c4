// Browses a stream backwards, forwards, by offset and by time.
import assert from "node:assert/strict"
import { setTimeout as sleep } from "node:timers/promises"
import {
  admin,
  adminUrl,
  append,
  button,
  card,
  clientUrl,
  create,
  eventually,
  fitsPhone,
  inBrowser,
  JSON_TYPE,
  sees,
  showsRows,
  step,
} from "./page.js"

// Five and a half hours from UTC, so that a time that is sent unconverted selects other data.
const ZONE = "Asia/Kolkata"
const local = (time) => new Date(time).toLocaleString("sv", { timeZone: ZONE }).replace(" ", "T").replace(/:00$/, "")
const numbers = (from, to) => Array.from({ length: to - from }, (_, n) => String(from + n))

await inBrowser(
  async (page) => {
    const messages = card(page, "Messages")
    const shows = (from, to) => showsRows(page, numbers(from, to))
    // Finding a button by its role is slow among many rows.
    const press = (name) => messages.getByText(name, { exact: true }).click()
    async function jump(kind, label, value) {
      await page.getByLabel("Jump to").selectOption(kind)
      await page.getByLabel(label, { exact: true }).fill(value)
      await press("Go")
    }

    await create("/log", JSON_TYPE)
    await append("/log", `[${numbers(0, 120)}]`, JSON_TYPE)
    // The input has whole seconds, and a read may start a second early.
    await sleep(3000)
    const between = Date.now()
    await append("/log", `[${numbers(120, 240)}]`, JSON_TYPE)

    step("load earlier and later messages")
    await page.goto(`${adminUrl}/#/streams?name=/log`)
    await shows(140, 240)
    await press("Load earlier")
    await shows(40, 240)
    const held = await messages.getByText("140", { exact: true }).boundingBox()
    const box = await page.getByRole("log").boundingBox()
    assert.ok(held.y > box.y && held.y < box.y + 100, "the row that was first has moved")
    await press("Load earlier")
    await shows(0, 240)
    assert.equal(await messages.getByText(/^Load (earlier|later)$/).count(), 0)
    await press("Oldest")
    await shows(0, 100)
    await press("Load later")
    await shows(0, 200)
    await fitsPhone(page)

    step("a client and the page can read from an offset that is shown")
    const offset = await messages.locator(".offset").nth(25).textContent()
    assert.deepEqual((await (await fetch(`${clientUrl}/log?offset=${offset}`)).json()).map(String), numbers(25, 240))
    await jump("offset", "Offset", ` "${offset}" `)
    await shows(25, 125)
    await jump("offset", "Offset", "25")
    await sees(page.getByRole("alert"), "The offset is malformed")
    await page.goBack()
    await page.reload()
    await shows(25, 125)

    step("go to a time")
    await jump("time", "Local time", local(between))
    await shows(120, 220)
    await jump("time", "Local time", local(between + 3_600_000))
    await sees(messages, "No messages since")
    await press("Load earlier")
    await shows(140, 240)

    step("follow, with a gap only if messages are skipped")
    await append("/log", `[${numbers(240, 500)}]`, JSON_TYPE)
    await press("Follow")
    await shows(140, 500)
    await append("/log", `[${numbers(500, 1100)}]`, JSON_TYPE)
    await showsRows(page, [...numbers(140, 700), ...numbers(1000, 1100)])
    assert.deepEqual(await page.locator(".gap + li .line").allTextContents(), ["1000"])

    step("the limit of loaded messages")
    await press("Newest")
    await shows(1000, 1100)
    for (let from = 900; from >= 0; from -= 100) {
      await press("Load earlier")
      await shows(from, Math.min(from + 1000, 1100))
    }
    await press("Load later")
    await shows(100, 1100)

    step("an offset that is trimmed")
    const first = await messages.locator(".offset").first().textContent()
    await eventually(() => admin("streams/log/trim", { before: first }))
    await jump("offset", "Offset", offset)
    await sees(messages, "The data at that offset is trimmed")
    await shows(100, 200)
    await press("Load later")
    await shows(100, 300)
    await sees(messages, "The data at that offset is trimmed")
    await button(messages, "Newest").click()
    await shows(1000, 1100)
  },
  { timezoneId: ZONE },
)
