// Follows a webhook from failure to recovery, and a pull worker that loses its lease.
import assert from "node:assert/strict"
import { once } from "node:events"
import { createServer } from "node:http"
import {
  adminUrl,
  append,
  create,
  eventually,
  fitsPhone,
  inBrowser,
  JSON_TYPE,
  open,
  sees,
  showsRows,
  step,
} from "./page.js"

let status = 503
const receiver = createServer((request, response) => {
  request.resume().on("end", () => response.writeHead(status).end('{"done":true}'))
})
await once(receiver.listen(0, "127.0.0.1").unref(), "listening")

const subscribe = (id, settings) => create(`/shop/__ds/subscriptions/${id}`, JSON_TYPE, JSON.stringify(settings))

await inBrowser(async (page) => {
  const table = page.getByRole("table", { name: "Subscriptions" })
  const row = (id) => table.getByRole("row").filter({ has: page.getByText(id, { exact: true }) })
  const ranks = (ids) => eventually(async () => assert.deepEqual(await table.locator("strong").allTextContents(), ids))
  for (const name of ["/shop/orders/1", "/shop/orders/2", "/shop/wake"]) await create(name, JSON_TYPE)
  await append("/shop/orders/1", '"before"', JSON_TYPE)
  await page.goto(adminUrl)
  await open(page, "Subscriptions")
  await sees(page, "There are no subscriptions")

  step("a failing webhook and its backlog")
  const pull = { type: "pull-wake", wake_stream: "wake" }
  const webhook = { url: `http://127.0.0.1:${receiver.address().port}/hook` }
  await subscribe("quiet", { ...pull, pattern: "other/*", description: `<img src=x>${"long".repeat(500)}` })
  await subscribe("packing", { ...pull, streams: ["orders/2"], lease_ttl_ms: 1000 })
  await subscribe("billing", { type: "webhook", pattern: "orders/*", webhook })
  await append("/shop/orders/1", '"after"', JSON_TYPE)
  await append("/shop/orders/2", "1", JSON_TYPE)
  await sees(row("billing"), "Failing")
  await sees(row("billing"), "webhook responded with 503")
  await sees(row("billing"), /on node [12]$/)
  await sees(row("billing"), /^10 B in 2 streams/)
  await sees(row("packing"), "Unclaimed")
  await sees(row("quiet"), "Idle")
  await ranks(["billing", "packing", "quiet"])
  await sees(page, "3 subscriptions: 1 failing, 2 with a backlog.")
  assert.equal(await page.locator("main img").count(), 0)
  await fitsPhone(page)

  step("the backlog links to the unacknowledged messages")
  await row("billing").getByText("in 2 streams").click()
  await row("billing").getByRole("link", { name: "/shop/orders/1" }).click()
  await showsRows(page, ['"after"'])
  await page.goBack()

  step("the receiver recovers, and a worker loses its lease")
  status = 200
  await append("/shop/__ds/subscriptions/packing/claim", '{"worker":"w1"}', JSON_TYPE)
  await sees(row("packing"), "worker `w1` did not finish or renew its lease within 1000 ms")
  await sees(row("billing"), "Idle")
  await sees(row("billing"), /^None$/)
  await ranks(["packing", "quiet", "billing"])
  await page.getByLabel("Filter").fill("RESPONDED WITH 503")
  await ranks(["billing"])
})
receiver.closeAllConnections()
