// A reply is one message, whatever the application writes around the model's stream.
import assert from "node:assert/strict"
import { check, eventually, gate } from "../common.js"
import { asJson, question, rests, shows, Site } from "./site.js"

const SOURCE = { type: "source-url", sourceId: "s", url: "https://example.com/" }
const DATA = { type: "data-status", id: "d", data: "searching" }
const METADATA = { type: "message-metadata", messageMetadata: { model: "m" } }

/** `before` is written before the model's stream. If `isSlow`, that is merged only once the pages show something. */
const CASES = {
  "a source": { before: [SOURCE], hasSavedId: true },
  "metadata, data and a source": { before: [METADATA, DATA, SOURCE], hasSavedId: true },
  "a source, long": { before: [SOURCE, DATA], isSlow: true },
  "a start and a source, long": { before: [{ type: "start" }, SOURCE], isSlow: true, hasSavedId: true },
  "a start with another id": { before: [{ type: "start", messageId: "first" }, SOURCE] },
  "a source and no start": { before: [SOURCE], ui: { sendStart: false } },
}

const withoutIds = (messages) => asJson(messages).map((message) => ({ ...message, id: undefined }))

export async function checkMessages(options) {
  for (const [name, { before, isSlow, hasSavedId, ui }] of Object.entries(CASES)) {
    await check(`one message after ${name}`, async (prefix) => {
      const shown = gate()
      async function compose(writer, merge) {
        for (const chunk of before) writer.write(chunk)
        if (isSlow) await shown
        merge(ui)
      }
      const site = new Site(options, prefix, { follow: true, compose })
      const tabs = [site.open(), site.open()]
      tabs[0].ask("1")
      for (const tab of tabs) await eventually(() => assert.ok(tab.messages[1]?.parts.length > 0))
      shown.open()
      const run = (await site.run(0)).say("A")
      tabs.push(site.open())
      for (const tab of tabs) await shows(tab, ["1", "A"])
      run.end()
      await site.idle()

      for (const tab of tabs) {
        await rests(tab, ["1", "A"])
        assert.deepEqual(withoutIds(tab.messages), withoutIds(site.saved.messages))
        assert.equal(tab.lastMessage.id, (hasSavedId ? site.saved.messages[1] : tabs[0].lastMessage).id)
      }
      await Promise.all(tabs.map((tab) => tab.close()))
    })
  }

  await check("a source that continues a message", async (prefix) => {
    function compose(writer, merge) {
      writer.write(SOURCE)
      merge()
    }
    const site = new Site(options, prefix, { follow: true, compose })
    const tabs = [site.open(), site.open()]
    const first = await site.begin(tabs[0], "1", "A")
    first.end("locate")
    const second = (await site.run(1)).say("B")
    tabs.push(site.open())
    second.end()
    await site.idle()
    for (const tab of tabs) {
      await rests(tab, ["1", "A[output-available]B"])
      assert.equal(tab.lastMessage.parts.filter(({ type }) => type === SOURCE.type).length, 2)
    }
    await Promise.all(tabs.map((tab) => tab.close()))
  })

  await check("a source that an earlier release has stored before the start", async (prefix) => {
    const site = new Site(options, prefix)
    const text = [
      { type: "text-start", id: "0" },
      { type: "text-delta", id: "0", delta: "A" },
    ]
    const chunks = [SOURCE, { type: "start", messageId: "a" }, ...text]
    await site.streams.write(`${prefix}/001790000000001-${"a".repeat(32)}`, () => chunks)
    const tab = site.open({ messages: [question("1")] })
    await rests(tab, ["1", "A"])
    assert.deepEqual(asJson(tab.lastMessage.parts[0]), SOURCE)
  })

  await check("an error keeps the source before it", async (prefix) => {
    function* reply() {
      yield SOURCE
      throw new Error("no model")
    }
    const tab = new Site(options, prefix, { reply }).open()
    await tab.resumed
    await tab.sendMessage({ text: "1" })
    assert.deepEqual([tab.error.code, asJson(tab.lastMessage.parts)], ["failed", [SOURCE]])
  })
}
