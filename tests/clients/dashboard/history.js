// Browses a stream backwards, forwards and by time.
import assert from "node:assert/strict"
import { setTimeout as sleep } from "node:timers/promises"
import {
  adminUrl,
  append,
  button,
  card,
  clientUrl,
  create,
  eventually,
  fitsPhone,
  inBrowser,
  sees,
  step,
} from "./page.js"

const JSON_TYPE = "application/json"
// Five and a half hours from UTC, so that a time that is sent unconverted selects other data.
const ZONE = "Asia/Kolkata"
const local = (time) => new Date(time).toLocaleString("sv", { timeZone: ZONE }).replace(" ", "T").replace(/:00$/, "")
const messages = (from, to) => Array.from({ length: to - from }, (_, n) => `{"n":${from + n},"html":"<b>"}`)

await inBrowser(
  async (page) => {
    const history = card(page, "History")
    const shows = (expected) =>
      eventually(async () => assert.deepEqual(await history.locator(".line").allTextContents(), expected))
    async function browse(name) {
      await page.goto(`${adminUrl}/#/streams?name=${name}`)
      await sees(card(page, "Stream"), name)
      await button(page, "Browse history").click()
    }
    async function goTo(time) {
      await page.getByLabel("Local time").fill(local(time))
      await button(history, "Go to time").click()
    }

    await create("/log", JSON_TYPE)
    await append("/log", `[${messages(0, 60)}]`, JSON_TYPE)
    // The input has whole seconds, and a read may start a second early.
    await sleep(3000)
    const between = Date.now()
    await append("/log", `[${messages(60, 120)}]`, JSON_TYPE)

    step("page backwards and forwards")
    await browse("/log")
    await shows(messages(70, 120))
    assert.ok(await button(history, "Later").isDisabled())
    await button(history, "Earlier").click()
    await shows(messages(20, 70))
    await button(history, "Earlier").click()
    await shows(messages(0, 20))
    assert.ok(await button(history, "Earlier").isDisabled())
    await button(history, "Later").click()
    await shows(messages(20, 70))
    assert.equal(await history.locator("b").count(), 0)
    await fitsPhone(page)

    step("a client can read from an offset that is shown")
    const offset = await history.locator(".offset").nth(5).textContent()
    const read = await (await fetch(`${clientUrl}/log?offset=${offset}`)).json()
    assert.deepEqual(read.map(JSON.stringify), messages(25, 120))

    step("go to a time")
    await goTo(between)
    await shows(messages(60, 110))
    await goTo(between + 3_600_000)
    await sees(history, "No data since")
    await button(history, "Earlier").click()
    await shows(messages(70, 120))
    await button(history, "Oldest").click()
    await shows(messages(0, 50))

    step("new and long messages")
    await append("/log", JSON.stringify("x".repeat(10_238)), JSON_TYPE)
    await button(history, "Newest").click()
    await sees(history, "The first 4 KiB of 10 KiB")
    await button(history, "Live tail").click()
    await sees(page.getByRole("log"), messages(119, 120)[0])

    for (const [name, type, data, expected] of [
      ["/text", "text/plain", "one\n\nthree\u202E", ["one", "", String.raw`three\u{202E}`]],
      ["/binary", "application/octet-stream", Uint8Array.of(0, 255, 65), [`${"00 ff 41".padEnd(48)} ..A`]],
    ]) {
      step(`browse ${type}`)
      await create(name, type)
      await append(name, data, type)
      await browse(name)
      await shows(expected)
    }

    step("an empty stream")
    await create("/empty")
    await browse("/empty")
    await sees(history, "No data.")
  },
  { timezoneId: ZONE },
)
