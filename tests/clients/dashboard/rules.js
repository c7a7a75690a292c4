// A newcomer's path: choose `rules`, keep the example, activate it and rebalance.
import assert from "node:assert/strict"
import {
  admin,
  adminUrl,
  button,
  confirm,
  inBrowser,
  numbered,
  open,
  ownedBy,
  place,
  sees,
  showsColumns,
  step,
} from "./page.js"

await inBrowser(async (page) => {
  await admin("nodes/1", { labels: { "example.com/zone": 'a"' } })
  await admin("nodes/2", { labels: { disk: "nvme" } })
  await place([...numbered("/acme/", 4), ...numbered("/globex/", 2)])
  await page.goto(adminUrl)
  await open(page, "Policies")

  step("add the shipped policy")
  await page.getByRole("link", { name: /^rules/ }).click()
  await button(page, "Add and preview").click()
  await page.getByLabel("Configuration text").waitFor()

  step("preview the example")
  const sorted = ["Node 1: 4 streams, /acme/ 4", "Node 2: 2 streams, /globex/ 2"]
  await showsColumns(page, "Resulting placement", sorted)
  assert.match(
    await page.getByLabel("Configuration text").inputValue(),
    /prefix = "\/globex\/"\nprefer = \{ disk = "nvme" \}/,
  )

  assert.match(await page.locator(".result .figures").textContent(), /^Imbalance by \w+\d+%Forwarded.+Moves\d$/)

  step("a rule that no node satisfies")
  const editor = page.getByLabel("Configuration text")
  const example = await editor.inputValue()
  await editor.fill('[[place]]\nprefix = "/gpu/"\nrequire = { kind = "gpu" }')
  await sees(page, "requires kind=gpu: no node matches")
  await sees(page.locator("[aria-label=Preview] .notice").first(), "Rehearsal failed")
  await button(page, "Activate…").click()
  await sees(page.getByRole("dialog"), "requires kind=gpu: no node matches")
  await sees(page.getByRole("dialog"), "no available node has the label kind=gpu")
  await button(page, "Activate anyway").waitFor()
  await button(page, "Cancel").click()

  step("a rule that only one node satisfies")
  await editor.fill('[[place]]\nprefix = "/globex/"\nrequire = { disk = "nvme" }')
  await sees(page, "The loss of node 2 would leave 2 of 6 streams without a node")
  await sees(page.getByRole("table", { name: "Outages" }), "Node 1 with 100%")
  await button(page, "Activate…").click()
  await page.getByLabel("Probation").selectOption("5m")
  await sees(page.getByRole("dialog"), "The loss or restart of node 2 would end the probation")
  await button(page, "Cancel").click()
  await editor.fill(example)

  step("activate")
  await button(page, "Activate…").click()
  await page.getByLabel("Probation").selectOption("5m")
  await confirm(page, "Activate")
  await sees(page, "On probation until")
  // The button that had the focus is gone.
  await page.locator("main:focus").waitFor()

  step("rebalance")
  await button(page, "Rebalance…").click()
  await confirm(page, "Move streams")
  await showsColumns(page, "Present placement", sorted)
  await sees(page, "No stream would move")
  await ownedBy("/acme/", [1])

  step("a forbidden transfer needs force")
  await admin("policies/activate", {
    digest: "rules",
    config: '[[place]]\nprefix = "/globex/"\nrequire = { disk = "nvme" }',
    check: false,
  })
  await page.goto(`${adminUrl}/#/streams?name=/globex/00`)
  await button(page, "Transfer…").click()
  await button(page, "Transfer").click()
  await sees(page.getByRole("dialog"), "The policy forbids node 1")
  await page.getByLabel("Force the transfer").check()
  await confirm(page, "Transfer")
  await sees(page, "An operator chose node 1 against the policy")
})
