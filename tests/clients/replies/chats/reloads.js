// What a page shows after a reload, with and without following.
import assert from "node:assert/strict"
import { check, eventually, gate, range } from "../common.js"
import { API, Chat, HeadwaterChatTransport } from "./sdk.js"
import { asJson, question, rests, shows, Site } from "./site.js"

const TOOL_CASES = [
  { tool: "pay", approved: true, state: "output-available", calls: 1 },
  { tool: "pay", approved: false, state: "output-denied", calls: 0 },
  { tool: "locate", state: "output-available", calls: 1 },
]

export async function checkReloads(options) {
  for (const follow of [false, true]) {
    await check(`answers that were saved without ids show once, follow ${follow}`, async (prefix) => {
      const site = new Site(options, prefix, { follow, ui: { generateMessageId: undefined } })
      const texts = []
      for (const text of ["1", "2", "3"]) {
        const tab = site.open()
        await tab.resumed
        const run = await site.begin(tab, text, "A")
        await tab.close()
        const reloaded = site.open()
        texts.push(text, "A")
        await shows(reloaded, texts)
        run.end()
        await rests(reloaded, texts)
        await reloaded.close()
        assert.equal(site.saved.messages.at(-1).id, "")
      }
    })

    for (const { tool, approved, state, calls } of TOOL_CASES) {
      await check(`a reload continues after ${tool}, ${state}, follow ${follow}`, async (prefix) => {
        const site = new Site(options, prefix, { follow })
        const tab = site.open()
        const first = await site.begin(tab, "1", "A")
        const unanswered = asJson(site.saved)
        first.end(tool)
        if (tool === "pay") {
          await rests(tab, ["1", "A[approval-requested]"])
          await tab.approve(approved)
        }
        const second = (await site.run(1)).say("B")
        await tab.close()
        const uncontinued = asJson(site.saved)
        const tabs = [site.open(), site.open(unanswered)]
        for (const each of tabs) await shows(each, ["1", `A[${state}]B`])
        second.say("b").end()
        await site.idle()
        tabs.push(site.open(uncontinued), site.open())
        for (const each of tabs) await rests(each, ["1", `A[${state}]Bb`])

        const whole = site.saved.messages
        await site.exchange(tabs[0], "2", "C")
        assert.deepEqual(site.saved.messages.slice(0, 2), whole)
        assert.deepEqual([site.toolCalls.length, site.runs.length], [calls, 3])
        await Promise.all(tabs.map((each) => each.close()))
      })
    }
  }

  await check("a reload restores each kind of part of a continued message", async (prefix) => {
    const providerMetadata = { provider: { signature: "s" } }
    const parts = [
      { type: "step-start" },
      { type: "reasoning", id: "r", text: "Hm", state: "done", providerMetadata },
      { type: "file", mediaType: "image/png", url: "data:," },
      { type: "source-url", sourceId: "s", url: "https://example.com/" },
      { type: "data-weather", id: "w", data: { degrees: 3 } },
      { type: "dynamic-tool", toolName: "find", toolCallId: "1", state: "output-error", input: {}, errorText: "none" },
      { type: "tool-locate", toolCallId: "2", state: "output-available", input: [1], output: null, title: "Where" },
      { type: "step-start" },
      { type: "text", text: "A", state: "done", providerMetadata },
    ]
    parts[6].callProviderMetadata = providerMetadata
    const messages = [question("1"), { id: "a", role: "assistant", metadata: { tokens: 1 }, parts }]
    const site = new Site(options, prefix, { reply: () => [{ type: "start" }, { type: "finish" }] })
    await site.post(messages)
    const tab = site.open({ messages: [question("1")] })
    await tab.resumed
    assert.deepEqual([asJson(tab.messages), site.toolCalls], [messages, []])
  })

  await check("a reload adds only the answer to an unanswered last question", async (prefix) => {
    const site = new Site(options, prefix)
    const run = await site.begin(site.open(), "1", "A")
    const [asked] = site.saved.messages
    const draft = { ...question("row 2", "saved"), role: "assistant" }
    await shows(site.open({ messages: [asked, draft] }), ["1", "A"])
    run.end()
    await site.idle()
    const cases = [
      [[], []],
      [[asked], ["1", "A"]],
      [[question("row 1", "1")], ["1", "A"]],
      [[question("other")], ["other"]],
      [
        [asked, draft],
        ["1", "saved"],
      ],
      [
        [asked, question("2")],
        ["1", "2"],
      ],
    ]
    for (const [messages, texts] of cases) {
      const tab = site.open({ messages })
      await tab.resumed
      assert.deepEqual(tab.texts, texts)
    }
  })

  await check("a slow resume ignores the message that its page has sent meanwhile", async (prefix) => {
    const site = new Site(options, prefix)
    const begun = gate()
    async function slow(url, init) {
      if (url === `${API}?id=chat`) await begun
      return await site.fetch(url, init)
    }
    const tab = site.open(undefined, { fetch: slow })
    await site.exchange(tab, "1", "A")
    const { renders } = tab.state
    begun.open()
    await tab.resumed
    assert.equal(tab.state.renders, renders)
  })

  await check("a refused message does not hide a running reply", async (prefix) => {
    const site = new Site(options, prefix, { accept: ({ messages }) => assert.equal(messages.length, 1) })
    const tab = site.open()
    const run = await site.begin(tab, "1", "A")
    await tab.sendMessage({ text: "2" })
    await shows(site.open(), ["1", "A"])
    run.end()
  })

  await check("one transport serves the chats of a sidebar", async (prefix) => {
    const authorize = (_, id) => `${prefix}/${id}`
    const site = new Site(options, prefix, { authorize, onRun: (run) => run.say("A").end() })
    const transport = new HeadwaterChatTransport({ api: API, fetch: site.fetch, initialMessages: [] })
    const chats = ["first", "second"].map((id) => new Chat({ id, transport }))
    for (const chat of chats) await chat.sendMessage({ text: chat.id })
    for (const { id, messages } of chats) {
      const chat = new Chat({ id, transport, messages })
      await chat.resumeStream()
      assert.deepEqual([chat.texts, chat.state.renders], [[id, "A"], 0])
    }
  })

  await check("stored deltas are merged", async (prefix) => {
    const site = new Site(options, prefix)
    await site.post([question("1")])
    const run = (await site.run(0)).emit({ type: "reasoning-start", id: "0" })
    const input = (delta) => run.emit({ type: "tool-input-delta", id: "0", delta })
    run.emit({ type: "tool-input-start", id: "0", toolName: "locate" })
    input('{"to":"')
    const tokens = range(1000).map((index) => `${index} `)
    for (const delta of tokens) input(delta).emit({ type: "reasoning-delta", id: "0", delta }).say(delta)
    await eventually(async () => {
      const [last] = (await site.streams.history(site.turns[0].name, { tail: 1 })).messages
      assert.deepEqual([last.type, last.delta], ["text-delta", "999 "])
    })
    const tab = site.open()
    const text = tokens.join("")
    await shows(tab, ["1", `${text}${text}[input-streaming]`])
    await eventually(() => assert.deepEqual(tab.lastMessage.parts.at(-1).input, { to: text }))
    assert.ok(tab.state.renders < 100, `${tab.state.renders} renders`)
    await tab.stopReply()
  })
}
