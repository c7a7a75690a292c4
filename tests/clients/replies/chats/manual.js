// The backend of docs/ai-sdk.md, as it is printed: its deletion, and its ways to fail early.
import assert from "node:assert/strict"
import { mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { createServer } from "node:http"
import { dirname, join } from "node:path"
import { pathToFileURL } from "node:url"
import { check, collect, eventually, inRepository } from "../common.js"
import { directory, listen } from "../servers.js"
import { API, Chat, followChat, HeadwaterChatTransport, MockLanguageModelV3, VERSION } from "./sdk.js"
import { rests, Run, shows } from "./site.js"

const MANUAL = readFileSync(inRepository("docs/ai-sdk.md"), "utf8")
const PACKAGES = {
  ai: import.meta.resolve(VERSION === "6" ? "ai" : "ai-7"),
  "headwater-client": import.meta.resolve("../../../../host/client/typescript/dist/index.js"),
  "headwater-client/ai-sdk": import.meta.resolve("../../../../host/client/typescript/dist/ai-sdk/index.js"),
  "next/server": "data:text/javascript,export const pending = []; export const after = (task) => pending.push(task)",
}

function block(text) {
  const found = MANUAL.split("```").filter((part, index) => index % 2 === 1 && part.includes(text))
  assert.equal(found.length, 1, text)
  return found[0].slice(found[0].indexOf("\n") + 1)
}

/** Saves and imports the application's files. `clientOptions` is code. */
async function install(name, { url, token }, clientOptions = "") {
  const services = block("function saveChat")
    .replace("const model", "let model")
    .replace("token: process.env.HEADWATER_TOKEN", `token: "${token}", ${clientOptions}`)
  const files = {
    "package.json": '{ "type": "module" }',
    "app/services.js": `${services}export const setModel = (mock) => (model = mock)`,
    "app/api/chat/route.js": `${block("createChatHandler({")}export ${block("function sendIfReady")}`,
    "app/api/chat/[id]/route.js": block("deleteChat(streams"),
  }
  const modules = []
  for (const [file, code] of Object.entries(files)) {
    const path = join(directory, name, file)
    const resolved = code.replace(/from "([^.].*)"/g, (_, specifier) => `from "${PACKAGES[specifier]}"`)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, resolved.replaceAll("http://127.0.0.1:4437", url))
    if (file.endsWith(".js")) modules.push(await import(pathToFileURL(path)))
  }
  return modules
}

export async function checkManual(options) {
  await check("the manual's deletion", async (name) => {
    const [services, route, deletion] = await install(name, options)
    const { pending } = await import(PACKAGES["next/server"])
    const runs = []
    async function doStream({ abortSignal }) {
      runs.push(new Run(abortSignal).say("answer"))
      return { stream: runs.at(-1).stream }
    }
    services.setModel(new MockLanguageModelV3({ doStream }))

    const handle = (init) => (init.method === "POST" ? route.sendIfReady : route[init.method])
    const send = (url, init) => (url.startsWith(API) ? handle(init)(new Request(url, init)) : fetch(url, init))
    const followers = []
    async function open() {
      const { messages, turn } = await services.loadChat("guest", "chat")
      const transport = new HeadwaterChatTransport({
        api: API,
        fetch: send,
        initialMessages: messages,
        initialTurn: turn,
      })
      const chat = new Chat({ id: "chat", transport, messages })
      followers.push(followChat(transport, chat))
      await chat.resumeStream()
      return chat
    }

    const tab = await open()
    void tab.sendMessage({ text: "secret" })
    await shows(tab, ["secret", "answer"])
    const remove = () => deletion.DELETE(new Request(API), { params: Promise.resolve({ id: "chat" }) })
    assert.deepEqual([(await remove()).status, (await remove()).status], [204, 204])
    await eventually(() => assert.notEqual(tab.status, "streaming"))
    await eventually(() => assert.equal(runs[0].isRunning, false))
    await tab.sendMessage({ text: "again" })
    assert.equal(tab.error.code, "failed")
    await Promise.all(pending)

    assert.deepEqual([(await services.loadChat("guest", "chat")).messages, runs.length], [[], 1])
    await rests(await open(), [])
    for (const { name } of await collect(services.streams.list("/chats/guest/"))) {
      assert.doesNotMatch(JSON.stringify(await services.streams.history(name)), /secret|answer|again/)
    }
    for (const unfollow of followers) unfollow()
  })

  await check("the manual's ways to fail early", async (name) => {
    const url = await listen(createServer((request) => request.socket.destroy()))
    const [clientOptions] = /retryFor: \d+, timeout: \d+/.exec(MANUAL)
    const [services, route] = await install(name, { ...options, url }, clientOptions)
    const body = JSON.stringify({ id: "down", messages: [] })
    const request = () => new Request(API, { method: "POST", headers: { "content-type": "application/json" }, body })
    assert.equal((await route.sendIfReady(request())).status, 503)
    await assert.rejects(route.POST(request()), { code: "unreachable" })
    assert.equal((await services.loadChat("guest", "down")).turn, 0)
  })
}
