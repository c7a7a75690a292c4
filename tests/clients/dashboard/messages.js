// Opens, folds, filters and copies messages of each kind, and sees streams close and expire.
import assert from "node:assert/strict"
import {
  adminUrl,
  append,
  button,
  card,
  create,
  eventually,
  fitsPhone,
  inBrowser,
  JSON_TYPE,
  sees,
  showsRows,
  step,
} from "./page.js"

// Parsing and printing this would change its numbers, its order of keys and its duplicate key.
const ORDER = String.raw`{"id": 9007199254740993, "2": 1.10, "2": 1e999, "to": {"city": "M\u00fcnchen", "at": [[-0]]}}`
const ORDER_ROW = '{"id":9007199254740993,"2":1.10,"2":1e999,"to":{"city":"München","at":[[-0]]}}'
const HOSTILE = String.raw`{"<img src=x>":"<script>document.title=1</script>","__proto__":"a\u202eb"}`
const HOSTILE_ROW = HOSTILE.replace("u202e", "u{202E}")

await inBrowser(
  async (page) => {
    const [facts, messages] = [card(page, "Stream"), card(page, "Messages")]
    const [rows, body, filter] = [page.locator(".message"), page.locator(".body"), page.getByLabel("Filter")]
    const showsBody = (expected) => eventually(async () => assert.equal(await body.textContent(), expected))
    async function visit(name, type, data, headers) {
      await create(name, type, data, headers)
      await page.goto(`${adminUrl}/#/streams?name=${name}`)
      await sees(facts, name)
    }

    step("JSON stays exact, and folds")
    await visit("/orders", JSON_TYPE, `[${ORDER},${HOSTILE}]`, { "stream-ttl": "5400" })
    await showsRows(page, [ORDER_ROW, HOSTILE_ROW])
    await sees(facts, "After 1 h 30 min without a read or an append")
    assert.equal(await facts.getByText("Unlimited").count(), 0)
    await page.getByRole("log").press("ArrowDown")
    await page.keyboard.press("Enter")
    const top = '{"id": 9007199254740993,"2": 1.10,"2": 1e999,"to": '
    await showsBody(`${top}{"city": "München","at": [[ 1 item ]]}}`)
    await button(messages, "Unfold all").click()
    await showsBody(`${top}{"city": "München","at": [[-0]]}}`)
    await body.getByRole("button", { name: /"to"/ }).click()
    await showsBody(`${top}{ 2 keys }}`)
    await button(messages, "Copy").click()
    await sees(page, "Copied the message")
    assert.equal(await page.evaluate(() => globalThis.navigator.clipboard.readText()), ORDER)
    await button(messages, "Text").click()
    await showsBody(ORDER)
    await fitsPhone(page)
    await rows.first().click()

    step("markup stays text")
    await rows.last().click()
    await showsBody(HOSTILE_ROW.replaceAll('":', '": '))
    assert.equal(await page.locator("main").locator("img, script").count(), 0)

    step("filter")
    for (const [phrase, matches] of [
      ['"CITY":"münchen"', ['"city":"München"']],
      ['"id": 9007199254740993', ['"id":9007199254740993']],
      ['"city": "München"', ['"city":"München"']],
      ['city" : "München","at": [ [ ', ['city":"München","at":[[']],
      ['"__proto__": "a\\u{202E}', ['"__proto__":"a\\u{202E}']],
      [String.raw`M\u00fc`, [String.raw`M\u00fc`]],
      ["Mün chen", []],
      ["imgsrc", []],
      ["9007199254740992", []],
      ["[[-0", ["[[-0"]],
      [".*", []],
      ["<script>", ["<script>"]],
    ]) {
      await filter.fill(phrase)
      await eventually(async () => assert.deepEqual(await page.locator("mark").allTextContents(), matches))
      await sees(messages, `${matches.length} of 2 loaded messages`)
    }

    step("opening a row pauses, new messages pass the filter, and the stream closes")
    await button(messages, "Follow").click()
    await sees(messages, "Live")
    await rows.click()
    await sees(messages, "Paused")
    await append("/orders", '["<SCRIPT>",3]', JSON_TYPE, { "stream-closed": "true" })
    await button(messages, "Follow").click()
    await sees(messages, "2 of 4 loaded messages")
    await sees(messages, "End of stream")
    assert.equal(await body.count(), 1, "the open message was closed")
    await sees(facts, "Closed")

    step("long messages")
    const long = { text: "x".repeat(10_000), list: Array.from({ length: 150 }, (_, n) => n), last: "needle" }
    await visit("/long", JSON_TYPE, `[${JSON.stringify(long)},"${"\\u00fc".repeat(2 ** 18)}"]`)
    await rows.first().click()
    await sees(body, '"needle"')
    await button(body, "Show more (50 left)").click()
    await body.getByText("149", { exact: true }).waitFor()
    await rows.first().click()
    await rows.last().click()
    await sees(messages, "The first 1 MiB of 1.5 MiB")
    assert.ok((await body.textContent()).length < 10_000)
    await fitsPhone(page)
    await filter.fill("üü")
    await sees(messages, "1 of 2 loaded messages")
    await filter.fill("needle")
    await sees(messages, "0 of 2 loaded messages. Searched only the first 4 KiB of 2 long ones.")

    step("lines of text, of which the last grows")
    const deep = "[".repeat(2000) + "]".repeat(2000)
    await visit("/text", "text/plain", `[INFO]  ok\n\n{"n": 1}\n${deep}\nthr`)
    const lines = ["[INFO]  ok", "", '{"n":1}', "[".repeat(200)]
    await showsRows(page, [...lines, "thr"])
    await append("/text", "ee\u202E\nfour\n")
    await showsRows(page, [...lines, String.raw`three\u{202E}`, "four"])
    await rows.nth(3).click()
    await showsBody(deep)

    step("a line that arrives in several appends is one row, however long")
    await visit("/reply", "text/plain")
    await sees(messages, "No messages yet.")
    const pieces = [
      ["a", "1 B"],
      ["b", "2 B"],
      ["c".repeat(5118), "5 KiB"],
      ["d".repeat(1024), "6 KiB"],
      ["e".repeat(1023) + "\n", "7 KiB"],
    ]
    const showsSizes = (sizes) =>
      eventually(async () => assert.deepEqual(await rows.locator(".size").allTextContents(), sizes))
    for (const [piece, size] of pieces) {
      await append("/reply", piece)
      await showsSizes([size])
    }
    await append("/reply", "next\n")
    await showsSizes(["7 KiB", "5 B"])

    step("the list goes on after a line that is longer than a page")
    await visit("/endless", "text/plain", "x".repeat(2 << 20))
    await rows.first().waitFor()
    await append("/endless", "\nlast\n")
    await sees(rows.last(), "last")

    step("bytes")
    await visit("/binary", "application/octet-stream", Uint8Array.of(0, 255, 65))
    await showsRows(page, ["00 ff 41"])
    await rows.click()
    await showsBody(`0000  ${"00 ff 41".padEnd(48)} ..A`)
    await sees(facts, "Never")
    await fitsPhone(page)

    step("the size includes fresh and inherited messages")
    const showsSize = (scope, size) => scope.getByText(size, { exact: true }).waitFor()
    // As if nothing were committed yet.
    await page.route(/admin\/(explain|streams).*/, async (route) => {
      const text = await (await fetch(route.request().url())).text()
      await route.fulfill({ body: text.replace(/"(end|bytes)":\s*\d+/g, '"$1":0') })
    })
    await visit("/fresh", "text/plain")
    await append("/fresh", "line\n".repeat(9))
    await showsSize(facts, "45 B")
    await showsSize(page.locator("tr.current"), "45 B")
    await visit("/fork", "text/plain", undefined, { "stream-forked-from": "/fresh" })
    await showsSize(facts, "45 B")
    await showsSize(page.getByRole("row", { name: "/fresh" }), "≥ 0 B")
    await page.unrouteAll({ behavior: "ignoreErrors" })

    step("an empty stream with a deadline")
    await visit("/empty", JSON_TYPE, undefined, { "stream-expires-at": "2100-01-31T12:00:00Z" })
    await sees(messages, "No messages yet.")
    await sees(facts, /31 Jan 2100.* 12:00/)
  },
  { timezoneId: "UTC", permissions: ["clipboard-read", "clipboard-write"] },
)
