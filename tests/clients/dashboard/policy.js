// Takes an uploaded policy from its first configuration to its rollback and removal.
import assert from "node:assert/strict"
import { fileURLToPath } from "node:url"
import {
  admin,
  adminUrl,
  button,
  card,
  confirm,
  fitsPhone,
  inBrowser,
  numbered,
  ownedBy,
  place,
  sees,
  showsColumns,
  step,
} from "./page.js"

const PROBE = fileURLToPath(new URL("../../../guest/prebuilt/probe.wasm", import.meta.url))
const CONFIG = "highest /acme/\nlowest /globex/\n"
const MIXED = [1, 2, 3].map((id) => `Node ${id}: 3 streams, /acme/ 2, /globex/ 1`)
const SORTED = ["Node 1: 3 streams, /globex/ 3", "Node 2: 0 streams", "Node 3: 6 streams, /acme/ 6"]

await inBrowser(async (page) => {
  const [dialog, editor] = [page.getByRole("dialog"), page.getByLabel("Configuration text")]
  const streams = [...numbered("/acme/", 6), ...numbered("/globex/", 3)]
  await place(streams)
  for (const [index, stream] of streams.entries()) {
    const to = (index % 3) + 1
    if ((await admin(`streams${stream}`)).owner !== to) await admin("transfer", { stream, to })
    await ownedBy(stream, [to])
  }
  await page.goto(`${adminUrl}/#/policies`)
  await showsColumns(page, "Present placement", MIXED)

  step("upload a file that is not a component")
  await button(page, "Upload…").click()
  await page
    .getByLabel("Component")
    .setInputFiles({ name: "junk.wasm", mimeType: "application/wasm", buffer: Buffer.from("junk") })
  await button(dialog, "Upload").click()
  await dialog.getByRole("alert").waitFor()
  await fitsPhone(page)

  step("upload a file that is too large")
  await page
    .getByLabel("Component")
    .setInputFiles({ name: "large.wasm", mimeType: "application/wasm", buffer: Buffer.alloc(9 << 20) })
  await button(dialog, "Upload").click()
  await sees(dialog.getByRole("alert"), "Write the policy in Rust, TypeScript or C")

  step("upload")
  await page.getByLabel("Component").setInputFiles(PROBE)
  await confirm(page, "Upload")
  await card(page, "Preview").getByRole("heading", { name: "probe" }).waitFor()

  step("a bad configuration")
  await editor.fill("<b>bold</b>")
  await sees(card(page, "Preview").getByRole("alert"), 'line 1: unknown directive "<b>bold</b>"')
  assert.ok(await button(page, "Activate…").isDisabled())

  step("preview")
  await editor.fill(CONFIG)
  await showsColumns(page, "Resulting placement", SORTED)
  await showsColumns(page, "Present placement", MIXED)
  await sees(page, "6 of 9 streams would move")
  await fitsPhone(page)

  step("shadow")
  await button(page, "Shadow…").click()
  await confirm(page, "Start shadowing")
  await card(page, "Shadow report").waitFor()
  // The nodes are equally full, so the active policy chooses node 1 and the shadow node 3.
  await place(["/acme/new"])
  await sees(card(page, "Shadow report").getByRole("table"), "/acme/new")
  assert.equal((await admin("cluster")).policy.name, "least-ratio")
  await fitsPhone(page)
  await button(page, "Stop shadowing…").click()
  await confirm(page, "Stop")
  await card(page, "Shadow report").waitFor({ state: "detached" })

  step("activate")
  await button(page, "Activate…").click()
  await confirm(page, "Activate")
  await sees(card(page, "Active policy"), "probe")
  assert.equal((await admin("policies")).settings.config, CONFIG)

  step("rebalance")
  await button(page, "Rebalance…").click()
  await sees(dialog, "moves 7 streams")
  await ownedBy("/acme/", [1, 2, 3])
  await fitsPhone(page)
  await confirm(page, "Move streams")
  await sees(page, "Rebalance finished: 7 of 7 streams moved")
  await showsColumns(page, "Present placement", SORTED.with(2, "Node 3: 7 streams, /acme/ 7"))
  await ownedBy("/acme/", [3])
  await ownedBy("/globex/", [1])

  step("roll back")
  await button(page, "Roll back…").click()
  await confirm(page, "Roll back")
  await sees(card(page, "Active policy"), "least-ratio")
  assert.equal((await admin("cluster")).policy.name, "least-ratio")
  for (const entry of ["Rejected junk", "Stored probe", "Started shadowing probe", "Activated probe", "Rolled back"]) {
    await sees(card(page, "Audit log"), entry)
  }
  await sees(card(page, "Audit log"), "Activated probe with configuration")

  step("remove")
  await page.getByRole("link", { name: /^probe/ }).click()
  await button(page, "Remove…").click()
  await confirm(page, "Remove")
  assert.deepEqual(
    (await admin("policies")).policies.map(({ name }) => name),
    ["least-ratio"],
  )
})
