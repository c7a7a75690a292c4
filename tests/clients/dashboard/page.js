// What the dashboard's scripts share. Their arguments are a node's admin URL and client URL, and then their own.
import assert from "node:assert/strict"
import { setTimeout as sleep } from "node:timers/promises"
import { launch } from "../chromium.js"

// Shorter than the harness's timeout, so that Playwright gets to say what it was waiting for.
const TIMEOUT = 50_000

export const [adminUrl, clientUrl, ...parameters] = process.argv.slice(2)

export const say = (line) => console.log(JSON.stringify(line))
export const step = (name) => say({ step: name })

/** Runs `script` on a blank page, and fails on a CSP violation, an uncaught error or a request to another origin. */
export async function inBrowser(script, pageOptions = {}) {
  const browser = await launch()
  const [pages, offences] = [[], []]
  async function newPage(origin) {
    const page = await browser.newPage({ locale: "en-US", viewport: { width: 1280, height: 900 }, ...pageOptions })
    pages.push(page)
    page.setDefaultTimeout(TIMEOUT)
    page.on("pageerror", (error) => offences.push(error.stack))
    page.on("request", (request) => {
      if (new URL(request.url()).origin !== origin) offences.push(`request to ${request.url()}`)
    })
    await page.exposeFunction("reportViolation", (text) => offences.push(text))
    await page.addInitScript(() => {
      globalThis.addEventListener("securitypolicyviolation", ({ violatedDirective, blockedURI }) =>
        globalThis.reportViolation(`${violatedDirective} blocked ${blockedURI}`),
      )
    })
    return page
  }
  try {
    await script(await newPage(adminUrl), { browser, newPage })
    assert.deepEqual(offences, [])
    say({ done: true })
  } catch (error) {
    console.error(error, offences)
    for (const page of pages) console.error(page.url(), (await page.locator("body").innerText()).replace(/\s+/g, " "))
    process.exitCode = 1
  } finally {
    await browser.close()
    process.stdin.destroy()
  }
}

export const button = (scope, name) => scope.getByRole("button", { name, exact: true })
export const card = (page, name) => page.getByRole("region", { name, exact: true })
export const sees = (scope, text) => scope.getByText(text).first().waitFor()
export const open = (page, view) => page.getByRole("navigation").getByRole("link", { name: view }).click()

/** Confirms the open dialog and waits until it has closed. */
export async function confirm(page, verb) {
  await button(page.getByRole("dialog"), verb).click()
  await page.getByRole("dialog").waitFor({ state: "detached" })
}

/** Retries `check` until it stops throwing. */
export async function eventually(check) {
  const deadline = performance.now() + TIMEOUT
  for (;;) {
    try {
      return await check()
    } catch (error) {
      if (performance.now() > deadline) throw error
      await sleep(100)
    }
  }
}

/** Waits until the columns of a placement picture have these descriptions. */
export function showsColumns(page, name, expected) {
  const columns = page.getByRole("list", { name }).getByRole("listitem")
  return eventually(async () =>
    assert.deepEqual(await columns.evaluateAll((all) => all.map((it) => it.ariaLabel)), expected),
  )
}

/** Waits until the rows of messages have these texts. */
export function showsRows(page, expected) {
  return eventually(async () => assert.deepEqual(await page.locator(".line").allTextContents(), expected))
}

/** Fails if the page or its dialog scrolls sideways on a small phone. */
export async function fitsPhone(page) {
  const size = page.viewportSize()
  await page.setViewportSize({ width: 360, height: 740 })
  const overflow = (all) => Math.max(...all.map((it) => it.scrollWidth - it.clientWidth))
  await eventually(async () => assert.equal(await page.locator("html, dialog").evaluateAll(overflow), 0))
  await page.setViewportSize(size)
}

async function send(url, method, type, body, headers) {
  const response = await fetch(url, { method, body, headers: { "content-type": type, ...headers } })
  assert.ok(response.ok, `${method} ${url}: ${response.status}`)
  return response
}

/** Calls the admin API, bypassing the page. */
export async function admin(path, body) {
  return (
    await send(`${adminUrl}/admin/${path}`, body ? "POST" : "GET", "application/json", JSON.stringify(body))
  ).json()
}

export const JSON_TYPE = "application/json"

export const create = (name, type = "text/plain", body, headers) =>
  eventually(() => send(clientUrl + name, "PUT", type, body, headers))
export const append = (name, body, type = "text/plain", headers) =>
  eventually(() => send(clientUrl + name, "POST", type, body, headers))

/** Creates streams and appends to each, which places them in this order. */
export async function place(names) {
  for (const name of names) {
    await create(name)
    await append(name, "first\n")
  }
}

export const numbered = (prefix, count) => Array.from({ length: count }, (_, n) => prefix + String(n).padStart(2, "0"))

/** Waits until the owners of all streams with the prefix are exactly these nodes. */
export function ownedBy(prefix, nodes) {
  return eventually(async () => {
    const { streams } = await admin(`streams?prefix=${encodeURIComponent(prefix)}`)
    assert.deepEqual([...new Set(streams.map(({ owner }) => owner))].sort(), nodes)
  })
}
