// The Drain dialog shows the plan of `drain --dry-run`, and works without one.
import assert from "node:assert/strict"
import { admin, adminUrl, button, confirm, fitsPhone, inBrowser, numbered, place, sees, step } from "./page.js"

await inBrowser(async (page) => {
  const dialog = page.getByRole("dialog")
  await admin("nodes/2", { labels: { land: "de" } })
  await admin("shipped-policies/rules", {})
  await admin("policies/activate", {
    digest: "rules",
    config: '[[place]]\nprefix = "/de/"\nrequire.land = "de"',
    check: false,
  })
  await place([...numbered("/de/", 3), ...numbered("/free/", 2)])
  await page.goto(adminUrl)

  step("a drain that the policy blocks")
  await button(page, "Drain node 2").click()
  await sees(dialog, "A drain of node 2 would leave 3 of 5 sampled streams without a node")
  await sees(dialog, "would stay there and block the drain")
  await sees(dialog, '/de/00: rule "/de/" requires land=de')
  await fitsPhone(page)
  await button(dialog, "Cancel").click()

  step("a drain that moves all streams")
  await button(page, "Drain node 1").click()
  await sees(dialog, "A drain of node 1 would leave 0 of 5 sampled streams without a node")
  await sees(dialog, "The busiest survivor would be node 2 with 100%")
  await button(dialog, "Cancel").click()

  step("a drain without a plan")
  await page.route("**/rehearse", (route) => route.fulfill({ status: 503, json: { detail: "too busy" } }))
  await button(page, "Drain node 1").click()
  await sees(dialog, "Cannot rehearse the drain: too busy")
  await confirm(page, "Drain")
  assert.equal((await admin("nodes/1")).draining, true)
})
