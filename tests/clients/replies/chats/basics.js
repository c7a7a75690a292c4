// One reply at a time: leaving, stopping, errors and refusals.
import assert from "node:assert/strict"
import { check, collect, eventually, gate, Headwater, silentAfter } from "../common.js"
import { ai, API, Chat, createChatHandler, HeadwaterChatTransport, MockLanguageModelV3 } from "./sdk.js"

const { simulateReadableStream, streamText } = ai
const OPENING = [{ type: "start" }, { type: "text-start", id: "0" }, { type: "text-delta", id: "0", delta: "Well" }]

export async function checkBasics(options) {
  const streams = new Headwater(options)

  /** Returns a function that loads the page of one chat. Requests to the route go straight to the handler. */
  function application(prefix, reply, handlerOptions) {
    const handler = createChatHandler({ streams, authorize: (_, id) => `${prefix}/${id}`, reply, ...handlerOptions })
    const route = (url, init) => (url.startsWith(API) ? handler(new Request(url, init)) : fetch(url, init))
    return ({ initialMessages, ...chatOptions } = {}) => {
      const transport = new HeadwaterChatTransport({ api: API, fetch: route, initialMessages })
      const chat = new Chat({ id: "chat", transport, messages: structuredClone(initialMessages), ...chatOptions })
      return Object.assign(chat, { stopReply: () => transport.stop("chat") })
    }
  }

  async function ended(prefix, reason) {
    const [{ name }] = await collect(streams.list(`${prefix}/`))
    assert.equal((await streams.history(name)).reason, reason)
  }

  await check("leaving does not stop a reply, and another page resumes and stops it", async (prefix) => {
    const { source, aborted } = silentAfter(OPENING)
    const load = application(prefix, ({ signal }) => source(signal))
    const first = load()
    const sending = first.sendMessage({ text: "Hi" })
    await eventually(() => assert.deepEqual(first.texts, ["Hi", "Well"]))
    await first.stop()
    await sending

    const finished = gate()
    const second = load({ onFinish: finished.open, sendAutomaticallyWhen: assert.fail })
    const resuming = second.resumeStream()
    await eventually(() => assert.deepEqual(second.texts, ["Well"]))
    assert.equal(second.messages[0].id, first.messages[1].id)
    await load().stopReply()
    await Promise.all([aborted, resuming])
    assert.equal((await finished).isAbort, true)
    assert.equal(second.status, "ready")
  })

  await check("a stop waits for a reply that is being started", async (prefix) => {
    const asked = gate()
    function authorize() {
      asked.open()
      return prefix
    }
    const chat = application(prefix, ({ signal }) => silentAfter([]).source(signal), { authorize })()
    const sending = chat.sendMessage({ text: "Hi" })
    await asked
    await chat.stopReply()
    await sending
    await ended(prefix, "stopped")
  })

  await check("an ended reply is replayed only to a page that lacks it", async (prefix) => {
    const load = application(prefix, ({ body }) => [...OPENING, { type: "text-delta", id: "0", delta: body.suffix }])
    const first = load()
    await first.resumeStream()
    await first.stopReply()
    await streams.create(`${prefix}/chat/notes`)
    await first.sendMessage({ text: "1" }, { body: { suffix: "?" } })
    await first.sendMessage({ text: "2" }, { body: { suffix: "!" } })
    assert.deepEqual(first.texts, ["1", "Well?", "2", "Well!"])

    const cases = [
      [undefined, [], 0],
      [first.messages, first.texts, 0],
      [first.messages.slice(0, 3), first.texts, 1],
    ]
    for (const [initialMessages, texts, replays] of cases) {
      let finishes = 0
      const chat = load({ initialMessages, onFinish: () => finishes++ })
      await chat.resumeStream()
      assert.deepEqual([chat.texts, finishes], [texts, replays])
    }
  })

  await check("a model's error fails the reply", async (prefix) => {
    const chunks = [...OPENING.slice(1), { type: "error", error: new Error("overloaded") }]
    const model = new MockLanguageModelV3({ doStream: async () => ({ stream: simulateReadableStream({ chunks }) }) })
    const reply = () => streamText({ model, prompt: "Hi", onError() {} }).toUIMessageStream({ onError: String })
    const failure = gate()
    const waited = []
    const chat = application(prefix, reply, { onError: failure.open, waitUntil: (promise) => waited.push(promise) })()
    await chat.sendMessage({ text: "Hi" })
    assert.deepEqual(chat.texts, ["Hi", "Well"])
    assert.match(chat.error.message, /overloaded/)
    assert.match((await failure).message, /overloaded/)
    assert.equal((await Promise.all(waited)).length, 1)
    await ended(prefix, "failed")
  })

  await check("a source's error keeps the text, and does not reach the page", async (prefix) => {
    function* reply() {
      yield* OPENING
      throw new Error("a secret")
    }
    const chat = application(prefix, reply, { onError() {} })()
    await chat.sendMessage({ text: "Hi" })
    assert.deepEqual([chat.texts, chat.status, chat.error.code], [["Hi", "Well"], "error", "failed"])
    assert.doesNotMatch(chat.error.message, /secret/)
  })

  await check("the handler refuses strangers and malformed requests", async (prefix) => {
    const authorize = (_, id) => (id === "mine" ? prefix : undefined)
    const handler = createChatHandler({ streams, authorize, reply: assert.fail })
    const json = { "content-type": "application/json" }
    const cases = [
      [403, "GET", "?id=other"],
      [403, "DELETE", "?id=other"],
      [403, "POST", "", json, '{"id":"other","messages":[]}'],
      [400, "GET", "?id=../other"],
      [400, "GET", "?id=mine&reply=../other"],
      [400, "POST", "", json, "{"],
      [400, "POST", "", json, '{"id":"mine"}'],
      [400, "POST", "", {}, '{"id":"mine","messages":[]}'],
      [400, "POST", "", json, '{"id":"mine","messages":[null]}'],
      [400, "POST", "", json, `{"id":"mine","messages":[{"id":"${"x".repeat(3000)}"}]}`],
      [400, "POST", "?id=mine&subject=1", json, "{}"],
      [400, "POST", '?id=mine&subject={"digest":1}', {}, "{}"],
      [400, "POST", '?id=mine&subject={"digest":1}', json, '{"id":"other"}'],
      [403, "GET", "?id=other&follow=1"],
      [400, "GET", "?id=mine&follow=1"],
      [405, "PUT", "?id=mine"],
    ]
    for (const [status, method, query, headers, body] of cases) {
      const response = await handler(new Request(API + query, { method, headers, body }))
      assert.equal(response.status, status, `${method} ${query} ${body}`)
    }
    const chat = application(prefix, assert.fail, { authorize })()
    await chat.sendMessage({ text: "Hi" })
    assert.equal(chat.error.status, 403)
  })
}
