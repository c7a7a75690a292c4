// The bundled client in Chromium, on a page of another origin that gets only signed URLs.
import assert from "node:assert/strict"
import { createServer } from "node:http"
import { setTimeout as sleep } from "node:timers/promises"
import { gzipSync } from "node:zlib"
import { check, counter, eventually, Headwater, inRepository, range } from "./common.js"
import { esbuild, inChromium } from "./pages.js"
import { listen, startContainer, startProxy, TOKEN } from "./servers.js"

function bundle(contents) {
  const stdin = { contents, resolveDir: inRepository("host/client/typescript/dist") }
  return esbuild.buildSync({ stdin, bundle: true, minify: true, format: "esm", write: false }).outputFiles[0].text
}

const client = bundle('export * from "./index.js"')
await check("a page needs at most 9 KB for a chat, and 11 KB for the whole client", () => {
  const transport = bundle('export { HeadwaterChatTransport } from "./ai-sdk/index.js"')
  const sizes = { client: gzipSync(client).length, transport: gzipSync(transport).length }
  console.log(JSON.stringify(sizes))
  assert.ok(sizes.transport <= 9000 && sizes.client <= 11_000)
})

const { url } = await startContainer()
const proxy = await startProxy(url)
const streams = new Headwater({ url, token: TOKEN, publicUrl: proxy.url })
const site = createServer((request, response) => {
  const isScript = request.url === "/client.js"
  response.writeHead(200, { "content-type": isScript ? "text/javascript" : "text/html" }).end(isScript ? client : "")
})

await inChromium(async (open) => {
  const page = await open(await listen(site))
  const numbers = counter()
  const writing = streams.write("/reply", numbers.source)
  let expiresIn = 300
  const signed = []
  await page.exposeFunction("sign", () => {
    signed.push(expiresIn)
    return streams.signUrl("/reply", { expiresIn })
  })
  let refusals = 0
  page.on("response", (response) => (refusals += Number(response.status() === 401)))
  const reading = page.evaluate(async () => {
    const { readUrl } = await import("/client.js")
    Object.assign(globalThis, { seen: [], retries: 0 })
    const reader = readUrl(globalThis.sign, { waitFor: 50, onRetry: () => globalThis.retries++ })
    for await (const message of reader) globalThis.seen.push(message)
    return { seen: globalThis.seen, reason: reader.reason, retries: globalThis.retries }
  })

  function progress() {
    return page.waitForFunction((goal) => globalThis.seen?.length >= goal, numbers.count + 10)
  }

  await check("broken connections", async () => {
    for (let cuts = 0; cuts < 3; cuts++) {
      await progress()
      proxy.cut()
    }
    await progress()
  })

  await check("expired URLs", async () => {
    expiresIn = 2
    await eventually(async () => {
      proxy.cut()
      await sleep(500)
      assert.ok(signed.includes(2))
    })
    await eventually(() => assert.ok(refusals >= 2))
    expiresIn = 300
    await progress()
  })

  await check("the reply is exact", async () => {
    numbers.finish()
    await writing
    const { retries, ...result } = await reading
    assert.deepEqual(result, { seen: range(numbers.count), reason: "completed" })
    assert.ok(retries > 0, "the reader noticed no cut")
  })
})
