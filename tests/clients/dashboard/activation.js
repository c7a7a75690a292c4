// The Activate dialog on a laptop's screen, while a colleague changes a node.
import assert from "node:assert/strict"
import { activeSettings, addRules, ban, submit } from "./deployed.js"
import { admin, button, inBrowser, numbered, ownedBy, place, sees, step } from "./page.js"

const VIEWPORT = { width: 1280, height: 800 }
const CONFIG = `[[place]]\nprefix = "/de/"\nrequire.land = "de"\n${numbered("/old/", 5).map(ban).join("")}`

await inBrowser(
  async (page) => {
    const dialog = page.getByRole("dialog")
    async function isInView(target) {
      const [{ y, height }, frame] = [await target.boundingBox(), await dialog.boundingBox()]
      assert.ok(y >= frame.y && y + height <= Math.min(frame.y + frame.height, VIEWPORT.height), `${target} is at ${y}`)
    }
    await admin("nodes/2", { slots: 0 })
    const address = await addRules()
    await place(numbered("/de/", 4))
    // The page must send this label back as text, although it looks like a node id.
    const labels = { node: "13594955364557583094" }
    await admin("nodes/2", { slots: 1, labels: { ...labels, land: "de" } })
    await page.goto(address)

    step("the streams that will move")
    await page.getByLabel("Configuration text").fill(CONFIG)
    await button(page, "Activate…").click()
    await sees(dialog, "4 streams will move off forbidden nodes after the activation")
    assert.ok(await dialog.evaluate(({ scrollHeight, clientHeight }) => scrollHeight > clientHeight))
    await isInView(button(dialog, "Activate"))

    step("a refusal replaces the verdict")
    await admin("nodes/2", { labels })
    await button(dialog, "Activate").click()
    await sees(dialog, "The repeated rehearsal failed")
    assert.equal(await dialog.getByText("Rehearsal passed").count(), 0)
    await isInView(dialog.getByRole("alert").filter({ hasText: "nothing was changed" }))

    step("even a forced activation is only for the nodes that were rehearsed")
    await admin("nodes/2", { labels: { ...labels, land: "de" } })
    await button(dialog, "Activate anyway").click()
    await sees(dialog, "The repeated rehearsal passed")
    assert.equal((await activeSettings()).config, "")

    step("the streams move")
    await submit(page, "Activate")
    await ownedBy("/de/", [2])
  },
  { viewport: VIEWPORT },
)
