// Uses the chat of docs/examples through a reload, a killed node, a stop and a killed backend.
import assert from "node:assert/strict"
import { readFileSync } from "node:fs"
import { fitsPhone } from "./dashboard/page.js"
import { check } from "./replies/common.js"
import { EXAMPLE, grows, inChromium, press, send, shows } from "./replies/pages.js"
import { appPort, firstLine, kill, start, startCluster } from "./replies/servers.js"

const HTML = '<img src="/x" onerror="document.title=1"> <b>bold</b>'
const script = readFileSync(`${EXAMPLE}/src/script.txt`, "utf8").trim()
// The first node owns the streams, and is the one that the backend and the page use.
const { urls, killOwner } = await startCluster(3)

async function startBackend() {
  const env = { PORT: appPort, MODEL: undefined, HEADWATER_TOKEN: undefined }
  // `npm start` would put other processes between this script and the backend.
  const backend = start("node", ["src/main.ts", ...urls], { cwd: EXAMPLE, env })
  assert.match(await firstLine(backend), /^The chat is at/)
  return backend
}

const texts = (page) => page.locator("li p")
const notes = (page) => page.locator("li small:not(:empty)")
const reply = (page, index) => page.locator(".assistant p").nth(index)

let backend
await check("the backend starts", async () => (backend = await startBackend()))

await inChromium(async (open) => {
  const page = await open(`http://127.0.0.1:${appPort}/`)
  const conversation = [HTML, script]

  await check("a reload and a killed node", async () => {
    await send(page, HTML)
    const { length } = await grows(reply(page, 0), script)
    await page.reload()
    await grows(reply(page, 0), script, length)
    await killOwner()
    await shows(texts(page), conversation)
  })

  await check("a stop of another tab's turn", async () => {
    await send(await open(page.url()), "second")
    await grows(reply(page, 1), script)
    await press(page, "Stop")
    await shows(notes(page), ["Stopped."])
    conversation.push("second", await grows(reply(page, 1), script))
  })

  await check("a killed backend", async () => {
    await send(page, "third")
    await grows(reply(page, 2), script)
    await kill(backend)
    await shows(notes(page), ["Stopped.", "Interrupted."])
    assert.match(await page.getByRole("alert").textContent(), /abandoned/)
    conversation.push("third", await grows(reply(page, 2), script))
  })

  await check("a new backend shows the same conversation", async () => {
    await startBackend()
    await page.reload()
    await shows(texts(page), conversation)
    await shows(notes(page), ["Stopped.", "Interrupted."])
    assert.equal(await page.locator("main").locator("img, b").count(), 0)
    await fitsPhone(page)
  })
})
