// Serves the HTML in its argument to Chromium, and prints the page's log once it has a line and once it has ended.
import { once } from "node:events"
import { createServer } from "node:http"
import { launch } from "../chromium.js"

const server = createServer((_, response) => {
  response.writeHead(200, { "content-type": "text/html" }).end(process.argv[2])
})
await once(server.listen(0, "127.0.0.1"), "listening")
const browser = await launch()
try {
  const page = await browser.newPage()
  await page.goto(`http://127.0.0.1:${server.address().port}/`)
  for (const hasText of ["step", "]"]) {
    console.log(JSON.stringify(await page.locator("#log", { hasText }).textContent({ timeout: 60_000 })))
  }
} finally {
  await browser.close()
  server.close()
}
