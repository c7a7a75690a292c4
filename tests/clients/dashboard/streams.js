// Searches, tails, explains, transfers and measures streams whose names and data try to be markup.
import assert from "node:assert/strict"
import {
  admin,
  adminUrl,
  append,
  button,
  card,
  confirm,
  create,
  eventually,
  fitsPhone,
  inBrowser,
  numbered,
  open,
  ownedBy,
  sees,
  showsRows,
  step,
} from "./page.js"

const HTML = '<img src="/x" onerror="document.title=1"><script>document.title=1</script>'
// A label has no `=` after a space.
const LABEL_HTML = HTML.replaceAll(" ", "/")
const NAME = `/odd/m%C3%BCnchen%2F%3Cb%3E&a=b+%23${"x".repeat(80)}`

await inBrowser(async (page) => {
  const [prefix, tail] = [page.getByLabel("Prefix"), page.getByRole("log")]
  const names = page.getByRole("table", { name: "Streams" }).getByRole("link")
  const lists = (expected) => eventually(async () => assert.deepEqual(await names.allTextContents(), expected))
  const many = numbered("/many/", 52)
  await Promise.all([...many, NAME].map((name) => create(name)))
  await page.goto(`${adminUrl}/#/streams`)

  step("search and page")
  await prefix.fill("many/")
  await page.waitForURL(/prefix=many/)
  await lists(many.slice(0, 50))
  await button(page, "Next").click()
  await lists(many.slice(50))
  await button(page, "Previous").click()
  await lists(many.slice(0, 50))
  await prefix.fill("/odd/mü")
  await lists([NAME])
  await fitsPhone(page)

  step("tail HTML")
  await append(NAME, `${HTML}\n`)
  await names.click()
  await sees(tail, HTML)
  await append(NAME, "safe\u202Egnp.exe\u001B[2J\n")
  await sees(tail, String.raw`safe\u{202E}gnp.exe\u{1B}[2J`)
  await sees(card(page, "Stream"), "/odd/münchen%2F<b>")
  assert.equal(await page.locator("main").locator("img, script, b").count(), 0)
  assert.equal(await page.title(), "Streams · Headwater")
  await fitsPhone(page)

  step("labels are text")
  await admin("labels", { prefix: "/", set: { plan: "free", note: LABEL_HTML } })
  await admin("labels", { prefix: "/odd/", set: { plan: "x".repeat(128) } })
  await sees(card(page, "Stream"), `plan=${"x".repeat(128)}`)
  await sees(card(page, "Stream"), `note=${LABEL_HTML}`)
  assert.equal(await page.locator("main").locator("img, script").count(), 0)
  await fitsPhone(page)

  step("transfer")
  const { owner } = await admin(`streams${NAME}`)
  const target = 3 - owner
  await sees(card(page, "Why it is here"), `chose node ${owner} on its first use`)
  await button(page, "Transfer…").click()
  await page.getByLabel("Target node").selectOption(String(target))
  await fitsPhone(page)
  await confirm(page, "Transfer")
  await ownedBy(NAME, [target])
  await sees(card(page, "Stream"), `Node ${target}`)
  await sees(card(page, "Why it is here"), `An operator chose node ${target}`)
  await append(NAME, "after the transfer\n")
  await sees(tail, "after the transfer")
  assert.equal(await tail.getByText(HTML).count(), 1)

  step("a burst leaves a gap before the newest lines")
  const earlier = await page.locator(".line").allTextContents()
  const burst = numbered("line ", 2000)
  await append(NAME, burst.join("\n"))
  await showsRows(page, [...earlier, ...burst.slice(0, 200), ...burst.slice(-100)])
  await sees(card(page, "Messages"), "1 gap")
  await page.getByLabel("Filter").fill("line 250")
  await sees(tail, "No loaded message matches")
  await tail.getByText("Messages were skipped here").click()
  await showsRows(page, ["line 250"])
  await page.getByLabel("Filter").clear()
  await showsRows(page, [...earlier, ...burst.slice(0, 300)])
  assert.equal(await tail.getByText("skipped").count(), 0)

  step("usage against quotas")
  const segments = page.getByRole("table", { name: "Usage by segment" })
  const ranks = (expected) =>
    eventually(async () => assert.deepEqual(await segments.getByRole("link").allTextContents(), expected))
  await admin("quotas", { prefix: "/t/", each: true, streams: 2, bytes: 10_240 })
  for (const [name, size] of Object.entries({ "/t/a/1": 1, "/t/b/1": 9216, "/t/c/1": 1, "/t/c/2": 1 })) {
    await create(name, "text/plain", "x".repeat(size))
  }
  await open(page, "Usage")
  await segments.getByRole("link", { name: "/t/", exact: true }).click()
  await ranks(["/t/c/", "/t/b/", "/t/a/"])
  await sees(segments, "2 of 2 Full")
  await fitsPhone(page)
  await segments.getByRole("link", { name: "/t/b/" }).click()
  await sees(card(page, "Total"), "9 KiB of 10 KiB Near")
  await segments.getByRole("link", { name: "/t/b/1" }).click()
  await sees(card(page, "Stream"), "9 KiB")
  await page.goto(`${adminUrl}/#/usage?prefix=/many`)
  await ranks(many.slice(0, 50))
  await button(page, "Show more").click()
  await ranks(many)
  await page.getByRole("link", { name: "All streams /" }).click()
  await sees(segments, "/odd/")

  step("the close timer and the close reason")
  await create("/reply", "text/plain", undefined, { "headwater-close-after": "3600" })
  await append("/reply", "first\n")
  await page.goto(`${adminUrl}/#/streams?prefix=/reply&name=/reply`)
  await sees(card(page, "Stream"), "without an append or a renewal")
  await append("/reply", undefined, "text/plain", { "stream-closed": "true", "headwater-close-reason": "stopped" })
  await sees(card(page, "Stream"), "Closed: stopped")
  await fitsPhone(page)

  step("a stream that does not exist")
  await page.goto(`${adminUrl}/#/streams?name=/absent`)
  await sees(card(page, "Stream"), "/absent not found")
})
