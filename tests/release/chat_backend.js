// A chat backend with the AI SDK adapter and a scripted model, for the recorder and for `turns.rs`.
//
// Arguments: the directory of the client package, and the server's URL. Each line of stdin is a step, and each line of
// stdout its result.
import { join } from "node:path"
import { createInterface } from "node:readline"
import { setTimeout as sleep } from "node:timers/promises"
import { pathToFileURL } from "node:url"

const [client, url] = process.argv.slice(2)
const { Headwater } = await import(pathToFileURL(join(client, "dist/index.js")))
const { createChatHandler } = await import(pathToFileURL(join(client, "dist/ai-sdk/index.js")))

const streams = new Headwater({ url })
const prefixOf = (chat) => `/s/chats/${chat}/`
/** What the handler has done in the current step. */
let effects

/** The body's `model` says how the reply goes. One that is `silent` or `slow` runs until it is stopped. */
async function* reply({ body, turn, signal }) {
  effects.asked = turn
  const stopped = new Promise((resolve) => signal.addEventListener("abort", resolve))
  if (body.model === "silent") await stopped

  yield { type: "start" }
  if (body.model === "slow") await stopped
  if (body.model === "failing") throw new Error("the model has failed")
  yield { type: "finish" }
}

const handler = createChatHandler({
  streams,
  authorize: (_request, chat) => prefixOf(chat),
  reply,
  follow: true,
  closeAfter: 3600,
  errorText: (error) => error.message,
  waitUntil: (settled) => (effects.settled = settled),
  onError: () => undefined,
})

async function waitUntil(condition) {
  while (!(await condition())) await sleep(10)
}

async function read(name) {
  const { messages, reason } = await streams.history(name)
  return { messages, reason: reason ?? null }
}

/** Waits until the turn has stored all that it will by itself. */
async function waitForTurn(chat, model, link) {
  if (model === "silent") {
    await waitUntil(() => effects.asked)
  } else if (model === "slow") {
    await waitUntil(async () => (await read(prefixOf(chat) + link.reply)).messages.at(-1)?.type === "start")
  } else {
    await effects.settled
  }
}

async function request({ method, chat, query, body }) {
  effects = { asked: null }
  const route = `http://app.example/api/chat?${new URLSearchParams({ id: chat, ...query })}`
  const headers = { "content-type": "application/json" }
  const text = body && JSON.stringify({ id: chat, ...body })

  const response = await handler(new Request(route, { method, headers, body: text }))
  const link = response.status === 200 ? await response.json() : null
  if (link) await waitForTurn(chat, body?.model, link)

  // The origin differs between runs.
  if (link) link.url = new URL(link.url).pathname
  return { status: response.status, link, asked: effects.asked }
}

/** Reads a stream of a chat, once it has `count` messages. */
async function readStream({ chat, stream, count }) {
  const name = prefixOf(chat) + stream
  await waitUntil(async () => (await read(name)).messages.length >= count)
  return await read(name)
}

for await (const line of createInterface({ input: process.stdin })) {
  const step = JSON.parse(line)
  console.log(JSON.stringify(step.stream ? await readStream(step) : await request(step)))
}
// Some replies are still running.
process.exit()
