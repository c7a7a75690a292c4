// Pages in Vue and in React Native.
import assert from "node:assert/strict"
import { createRequire } from "node:module"
import { join } from "node:path"
import { pathToFileURL } from "node:url"
import Polyfill from "abort-controller"
import { ref } from "vue"
import { check, eventually, inRepository } from "../common.js"
import { directory } from "../servers.js"
import { API, followChat, HeadwaterChatTransport, textOf, VERSION } from "./sdk.js"
import { rests, shows, Site } from "./site.js"

const vue = await import(`ai-vue-${VERSION}`)

class VueChat extends vue.Chat {
  get texts() {
    return this.messages.map(textOf)
  }
}

/** Returns a signal of this class that follows the given one. */
function convert(signal, Controller) {
  const controller = new Controller()
  if (signal?.aborted) controller.abort()
  signal?.addEventListener("abort", () => controller.abort())
  return controller.signal
}

/** Loads the adapter with React Native's globals. The backends in this process keep those of Node. */
async function loadForReactNative() {
  const esbuild = createRequire(inRepository("docs/examples/chat/"))("esbuild")
  const outfile = join(directory, "react-native.mjs")
  const globals = `import Polyfill from "${import.meta.resolve("abort-controller")}"
    const { AbortController, AbortSignal } = Polyfill
    const DOMException = undefined
    const reactNative = { AbortController, AbortSignal }`
  const entryPoints = [inRepository("host/client/typescript/dist/ai-sdk/index.js")]
  const define = { globalThis: "reactNative" }
  await esbuild.build({ entryPoints, outfile, bundle: true, format: "esm", banner: { js: globals }, define })
  const adapter = await import(pathToFileURL(outfile))

  const withPolyfill = (call) => ({ ...call, abortSignal: convert(call.abortSignal, Polyfill) })
  class Transport extends adapter.HeadwaterChatTransport {
    constructor({ fetch, ...options }) {
      super({
        ...options,
        fetch: (url, init) => fetch(url, { ...init, signal: convert(init.signal, AbortController) }),
      })
    }
    sendMessages = (call) => super.sendMessages(withPolyfill(call))
    reconnectToStream = (call) => super.reconnectToStream(withPolyfill(call))
  }
  return { followChat: adapter.followChat, HeadwaterChatTransport: Transport }
}

async function converse(site) {
  const [first, second] = [site.open(), site.open()]
  const run = await site.begin(first, "1", "A")
  const reloaded = site.open()
  for (const tab of [second, reloaded]) await shows(tab, ["1", "A"])
  await reloaded.close()
  await rests(reloaded, ["1", "A"])
  run.end("locate")
  const located = await site.run(1)
  located.say("B").end()
  for (const tab of [first, second]) await rests(tab, ["1", "A[output-available]B"])

  // A message in the middle of a followed reply disconnects the page from that.
  await site.begin(second, "2", "C")
  await shows(first, ["1", "A[output-available]B", "2", "C"])
  await site.begin(first, "3", "D")
  const whole = ["1", "A[output-available]B", "2", "C", "3", "D"]
  await shows(second, whole)
  await second.stopReply()
  for (const tab of [first, second]) await rests(tab, whole)
  assert.equal(site.toolCalls.length, 1)
  await Promise.all([first.close(), second.close()])
}

export async function checkFrameworks(options) {
  const settings = { follow: true, stopPrevious: true }

  await check("Vue's Chat", (prefix) => converse(new Site(options, prefix, { ...settings, page: { Chat: VueChat } })))

  // Only version 7 has it.
  if (VERSION !== "6") {
    await check("Vue's useChat, with the transport in a ref", async (prefix) => {
      const site = new Site(options, prefix, settings)
      const transport = ref(new HeadwaterChatTransport({ api: API, fetch: site.fetch })).value
      const chat = vue.useChat({ id: "chat", transport })
      const unfollow = followChat(transport, chat)
      const sender = site.open()
      await site.exchange(sender, "1", "A")
      await eventually(() =>
        assert.deepEqual([chat.messages.value.map(textOf), chat.status.value], [["1", "A"], "ready"]),
      )
      void chat.sendMessage({ text: "2" })
      const run = await site.run(1)
      run.say("B").end()
      await rests(sender, ["1", "A", "2", "B"])
      unfollow()
      await sender.close()
    })
  }

  await check("a chat that cannot be followed", () => {
    const resumeStream = assert.fail
    for (const chat of [{}, { id: "chat", resumeStream }, { id: "chat", messages: [], resumeStream }]) {
      const expected = { code: "invalid-argument", message: /Pass the result of useChat, or a Chat/ }
      assert.throws(() => followChat(new HeadwaterChatTransport(), chat), expected)
    }
  })

  await check("React Native's AbortSignal", async (prefix) => {
    await converse(new Site(options, prefix, { ...settings, page: await loadForReactNative() }))
  })
}
