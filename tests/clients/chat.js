// Drives the chat of docs/examples. Argument: the page's URL. The room starts with "message 0" to "message 119".
// Prints `kill` when the owner of the room and the reply should die, and then waits for a line on stdin.
import assert from "node:assert/strict"
import { once } from "node:events"
import { readFile } from "node:fs/promises"
import { launch } from "./chromium.js"
import { button, eventually, fitsPhone, say, sees, step } from "./dashboard/page.js"

const HTML = '@bot <img src="/x" onerror="document.title=1"> <b>bold</b>'
const script = (await readFile(new URL("../../docs/examples/chat/src/script.txt", import.meta.url), "utf8")).trim()
const seeded = (from) => Array.from({ length: 120 - from }, (_, n) => `message ${from + n}`)

const browser = await launch()
const errors = []

async function open() {
  const page = await browser.newPage()
  page.setDefaultTimeout(50_000)
  page.on("pageerror", (error) => errors.push(error.stack))
  await page.goto(process.argv[2])
  return page
}

const texts = (page) => page.locator("li p").allTextContents()
const shows = (page, expected) => eventually(async () => assert.deepEqual(await texts(page), expected))

async function send(page, text) {
  await page.getByLabel("Message", { exact: true }).fill(text)
  await button(page, "Send").click()
}

/** Waits until the page shows more than `length` characters of the unfinished reply, and returns how many. */
function replyGrows(page, length) {
  return eventually(async () => {
    const reply = await page.locator("[aria-busy=true]").textContent()
    assert.ok(reply.length > length && script.startsWith(reply), reply)
    return reply.length
  })
}

try {
  step("history")
  const [page, other] = [await open(), await open()]
  await shows(page, seeded(70))
  for (const from of [20, 0]) {
    await button(page, "Show earlier messages").click()
    await shows(page, seeded(from))
  }
  await button(page, "Show earlier messages").waitFor({ state: "hidden" })
  await shows(other, seeded(70))

  step("reload during a reply")
  await send(page, HTML)
  const length = await replyGrows(page, 0)
  await page.reload()
  await replyGrows(page, length)
  await sees(page, "Scripted bot")

  say({ kill: true })
  await once(process.stdin, "data")
  assert.ok((await texts(page)).at(-1).length < script.length, "the reply ended before its owner died")
  await Promise.all([send(page, "during the failover"), sees(page, "Reconnecting")])

  step("the reply resumes")
  const added = [HTML, script, "during the failover"]
  await shows(page, [...seeded(72), ...added])
  await shows(other, [...seeded(70), ...added])
  await page.locator("[aria-busy=true]").waitFor({ state: "detached" })
  await page.getByText("Reconnecting").waitFor({ state: "hidden" })

  step("reload without the first node")
  await page.reload()
  await shows(page, [...seeded(73), ...added])
  assert.equal(await page.locator("main").locator("img, b").count(), 0)
  await fitsPhone(page)
  assert.deepEqual(errors, [])
  say({ done: true })
} finally {
  await browser.close()
  process.stdin.destroy()
}
