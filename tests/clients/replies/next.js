// The chat of docs/ai-sdk.md. A small server and a sidebar stand in for Next.js, and a mock for the model.
import assert from "node:assert/strict"
import { mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { check, eventually, inRepository } from "./common.js"
import { esbuild, EXAMPLE, press, send, shows } from "./pages.js"
import { appPort, directory, firstLine, kill, start } from "./servers.js"

const APP = `http://127.0.0.1:${appPort}/`
const ALIASES = {
  6: { "@ai-sdk/react": inRepository("tests/node_modules/ai-react-6"), react: join(EXAMPLE, "node_modules/react") },
  7: {},
}

/** Repeats the question, and falls silent until it is aborted. */
const MODEL = `import { MockLanguageModelV3 } from "ai/test"
  export const model = new MockLanguageModelV3({
    async doStream({ prompt, abortSignal }) {
      function start(controller) {
        controller.enqueue({ type: "text-start", id: "0" })
        controller.enqueue({ type: "text-delta", id: "0", delta: prompt.at(-1).content[0].text + "?" })
        abortSignal.addEventListener("abort", () => controller.error(abortSignal.reason))
      }
      return { stream: new ReadableStream({ start }) }
    },
  })`

const SERVER = `import { serve } from "@hono/node-server"
  import { serveStatic } from "@hono/node-server/serve-static"
  import { Hono } from "hono"
  import * as route from "./app/api/chat/route.js"
  import Page from "./app/chat/[id]/page.jsx"
  const app = new Hono()
    .all("/api/chat", (c) => route[c.req.method](c.req.raw))
    .get("/props/:id", async (c) => c.json((await Page({ params: c.req.param() })).props))
    .use(serveStatic({ root: "public" }))
  serve({ fetch: app.fetch, hostname: "127.0.0.1", port: ${appPort} }, () => console.log("ready"))`

const SIDEBAR = `import { StrictMode } from "react"
  import { createRoot } from "react-dom/client"
  import { Chat } from "./app/chat.jsx"
  const root = createRoot(document.body)
  document.body.replaceChildren()
  window.onhashchange = async () => {
    const props = await (await fetch("/props/" + location.hash.slice(1))).json()
    root.render(<StrictMode><Chat {...props} /></StrictMode>)
  }
  window.onhashchange()`

function build(version, block) {
  const files = {
    "app/services.js": block("function saveChat").replace(/export const model.*/, MODEL),
    "app/api/chat/route.js": block("createChatHandler({").replace(/import { after }.*/, "const after = undefined"),
    "app/chat.jsx": block("useChat({"),
    "app/chat/[id]/page.jsx": block("function Page"),
    "backend.js": SERVER,
    "sidebar.jsx": SIDEBAR,
  }
  assert.match(files["app/chat.jsx"], /^"use client"/)
  const sdk = (_, path = "") => `from "${import.meta.resolve((version === 7 ? "ai-7" : "ai") + path)}"`
  for (const [path, code] of Object.entries(files)) {
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, code.replace(/from "ai(\/test)?"/g, sdk))
  }
  const shared = { absWorkingDir: directory, bundle: true, format: "esm", jsx: "automatic" }
  esbuild.buildSync({ ...shared, entryPoints: ["backend.js"], outfile: "backend.mjs", packages: "external" })
  esbuild.buildSync({ ...shared, entryPoints: ["sidebar.jsx"], outfile: "public/page.js", alias: ALIASES[version] })
}

export async function checkNextChat(version, block, open) {
  build(version, block)
  const backend = start("node", ["backend.mjs"], { env: { HEADWATER_TOKEN: readFileSync("token", "utf8") } })
  await firstLine(backend)
  const id = `first-${version}`
  const tabs = [await open(`${APP}#${id}`), await open(`${APP}#${id}`)]
  const allShow = (texts) => Promise.all(tabs.map((tab) => shows(tab.locator("p"), texts)))
  const conversation = ["One", "One?", "Two", "Two?"]

  await check(`two tabs, a reload and a stop with AI SDK ${version}`, async () => {
    await send(tabs[0], "One")
    await allShow(["One", "One?"])
    await tabs[0].reload()
    await allShow(["One", "One?"])
    await send(tabs[1], "Two")
    await allShow(conversation)
    await press(tabs[0], "Stop")
    // Only the end of the model saves its answer.
    await eventually(async () => {
      const { initialMessages } = await (await fetch(`${APP}props/${id}`)).json()
      assert.equal(initialMessages.at(3)?.parts.at(-1).text, "Two?")
    })
  })

  await check(`another chat's id with AI SDK ${version}`, async () => {
    const [tab] = tabs
    await tab.goto(`${APP}#second-${version}`)
    await shows(tab.locator("p"), [])
    await send(tab, "Three")
    await shows(tab.locator("p"), ["Three", "Three?"])
    await tab.goBack()
    await allShow(conversation)
    await tab.goForward()
    await shows(tab.locator("p"), ["Three", "Three?"])
    assert.equal(await tab.getByRole("alert").textContent(), "")
  })

  await Promise.all(tabs.map((tab) => tab.close()))
  await kill(backend)
}
