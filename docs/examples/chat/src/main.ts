// The backend. It keeps no state, so it can be killed and started again at any time.
// Usage: [PORT=3000] [HEADWATER_TOKEN=…] [MODEL=…] npm start [-- NODE_URL...]

import { serve } from "@hono/node-server"
import { serveStatic } from "@hono/node-server/serve-static"
import { convertToModelMessages, streamText, toUIMessageStream, type UIMessage } from "ai"
import { buildSync } from "esbuild"
import { Headwater, HeadwaterError } from "headwater-client"
import { createChatHandler } from "headwater-client/ai-sdk"
import { Hono } from "hono"
import { chatPrefix, loadChat, saveTurn } from "./history.ts"
import { model } from "./model.ts"

const DEV_NODES = ["http://127.0.0.1:4437", "http://127.0.0.1:4438", "http://127.0.0.1:4439"]
const options = { url: process.argv.length > 2 ? process.argv.slice(2) : DEV_NODES, token: process.env.HEADWATER_TOKEN }

try {
  await new Headwater({ ...options, retryFor: 10 }).list("/chats/")[Symbol.asyncIterator]().next()
} catch (error) {
  // The chat needs no listing, and this refusal shows that a node is running.
  if (!(error instanceof HeadwaterError && error.code === "auth-disabled")) {
    console.error(`${String(error)}\nStart \`headwater dev\`, or name your nodes: npm start -- URL...`)
    process.exit(1)
  }
}

const streams = new Headwater(options)
const chat = createChatHandler<UIMessage>({
  streams,
  closeAfter: 15,
  stopPrevious: true,
  follow: true,
  // A real application checks here, and in /api/history, that the chat belongs to the user.
  authorize: (_request, chatId) => chatPrefix(chatId),
  async reply({ chatId, messages, name, signal }) {
    await saveTurn(streams, chatId, { question: messages[messages.length - 1], reply: name })
    const result = streamText({ model, messages: await convertToModelMessages(messages), abortSignal: signal })
    return toUIMessageStream({ stream: result.stream })
  },
})

const [page] = buildSync({ entryPoints: ["src/page.tsx"], bundle: true, format: "esm", write: false }).outputFiles
const app = new Hono()
  .all("/api/chat", (c) => chat(c.req.raw))
  .get("/api/history/:id", async (c) => c.json(await loadChat(streams, c.req.param("id"))))
  .get("/page.js", (c) => c.body(page.text, 200, { "content-type": "text/javascript" }))
  .use(serveStatic({ root: "public" }))

serve({ fetch: app.fetch, hostname: "127.0.0.1", port: Number(process.env.PORT ?? 3000) }, ({ port }) => {
  console.log(`The chat is at http://127.0.0.1:${String(port)}/`)
}).on("error", (error) => {
  console.error(`Cannot serve the page: ${String(error)}\nChoose another port: PORT=3001 npm start`)
  process.exit(1)
})
