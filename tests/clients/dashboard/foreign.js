// A page of another origin tries to frame the dashboard and to use the admin API, which has no token.
import assert from "node:assert/strict"
import { once } from "node:events"
import { createServer } from "node:http"
import { admin, adminUrl, eventually, inBrowser, sees, step } from "./page.js"

const server = createServer((_, response) => {
  response.setHeader("content-type", "text/html")
  // As text/plain, this form's body is valid JSON.
  response.end(`<iframe src="${adminUrl}/"></iframe>
    <form method="post" enctype="text/plain" action="${adminUrl}/admin/nodes/1">
      <input name='{"labels":{"a":"b' value='"}}'><button>Send</button>
    </form>`)
})
await once(server.listen(0, "127.0.0.1").unref(), "listening")

await inBrowser(async (page, { browser }) => {
  await page.goto(adminUrl)
  await sees(page, "Served by node 1")
  const foreign = await browser.newPage()
  const messages = []
  foreign.on("console", (message) => messages.push(message.text()))

  step("frame")
  await foreign.goto(`http://127.0.0.1:${server.address().port}`)
  await eventually(() => assert.match(messages.join("\n"), /frame-ancestors/))
  assert.ok(foreign.frames().every((frame) => !frame.url().startsWith(adminUrl)))

  step("fetch")
  const attempt = (path, options) =>
    foreign.evaluate(
      ([url, init]) =>
        fetch(url, init).then(
          ({ type }) => type,
          () => "blocked",
        ),
      [`${adminUrl}/admin/${path}`, options],
    )
  const drain = { method: "POST", body: '{"draining":true}' }
  assert.equal(await attempt("nodes", {}), "blocked")
  assert.equal(await attempt("nodes/1", { ...drain, headers: { "content-type": "application/json" } }), "blocked")
  // These need no preflight, so they do reach the node.
  assert.equal(await attempt("nodes/1", { ...drain, mode: "no-cors" }), "opaque")
  assert.equal(
    await attempt("policies/rollback", { method: "POST", mode: "no-cors", referrerPolicy: "no-referrer" }),
    "opaque",
  )

  step("submit a form")
  const [response] = await Promise.all([
    foreign.waitForResponse(`${adminUrl}/admin/nodes/1`),
    foreign.getByRole("button").click(),
  ])
  assert.equal(response.status(), 401)

  const { draining, labels } = await admin("nodes/1")
  assert.deepEqual([draining, labels, (await admin("cluster")).policy.name], [false, {}, "least-ratio"])
})
