// What the scenarios of `headwater copy` share.
//
// Their arguments: the binary, the base URL of a node, a directory for files, and a seed.
import assert from "node:assert/strict"
import { spawn } from "node:child_process"
import { once } from "node:events"
import { writeFileSync } from "node:fs"
import { Agent, createServer, request } from "node:http"
import { join } from "node:path"
import { buffer } from "node:stream/consumers"
import { setTimeout as sleep } from "node:timers/promises"
import { DurableStreamTestServer } from "@durable-streams/server"

const [binary, node, directory] = process.argv.slice(2)
export const seed = Number(process.argv[5])
export const headwater = node
export const reference = await new DurableStreamTestServer({ port: 0 }).start()
export const JSON_TYPE = "application/json"

const agent = new Agent({ keepAlive: false })
const children = new Set()
process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")))

// Sends one request. Nodes forward it instead of redirecting.
export async function send(method, url, headers = {}, body = undefined) {
  const outgoing = request(url, { method, agent, headers: { ...headers, "headwater-follow-redirects": "0" } })
  const [response] = await once(outgoing.end(body), "response")
  return { status: response.statusCode, headers: response.headers, body: await buffer(response) }
}

export async function succeed(method, url, headers, body) {
  const response = await send(method, url, headers, body)
  assert.ok(response.status < 300, `${method} ${url}: ${response.status} ${response.body}`)
  return response
}

export const create = (url, type, body, headers) => succeed("PUT", url, { "content-type": type, ...headers }, body)
export const append = (url, type, body, headers) => succeed("POST", url, { "content-type": type, ...headers }, body)
export const close = (url) => succeed("POST", url, { "stream-closed": "true" })
export const remove = (url) => succeed("DELETE", url)
export const exists = async (url) => (await send("HEAD", url)).status === 200

export async function read(url) {
  const { headers, body } = await succeed("GET", `${url}?offset=-1`)
  assert.ok(headers["stream-up-to-date"], `${url} needs more than one response`)
  return body
}

// Everything that a copy keeps.
export async function snapshot(url) {
  const [{ headers }, body] = [await succeed("HEAD", url), await read(url)]
  return {
    type: headers["content-type"],
    ttl: headers["stream-ttl"],
    expiresAt: headers["stream-expires-at"] && Date.parse(headers["stream-expires-at"]),
    closed: headers["stream-closed"],
    data: headers["content-type"].startsWith(JSON_TYPE) ? JSON.parse(body) : body,
  }
}

export async function assertCopied(from, to) {
  const [source, copy] = [await snapshot(from), await snapshot(to)]
  // The message avoids a diff of megabytes.
  assert.deepEqual(copy, source, `${to} differs from ${from}`)
}

// The test's own timeout ends a wait that never succeeds.
export async function until(condition) {
  while (!(await condition())) await sleep(20)
}

export function file(name, text) {
  writeFileSync(join(directory, name), text)
  return join(directory, name)
}

// Starts `headwater copy`, directly or through a launcher.
export function start(args, variables = {}, [program, ...launcher] = [binary]) {
  const env = { ...process.env, HEADWATER_BINARY: binary, ...variables }
  const child = spawn(program, [...launcher, "copy", ...args], { env })
  children.add(child)
  const run = { stdout: "", stderr: "", kill: (signal) => child.kill(signal) }
  child.stdout.on("data", (text) => (run.stdout += text))
  child.stderr.on("data", (text) => (run.stderr += text))
  const ended = once(child, "close").then(([code, signal]) => (run.status = code ?? signal))
  // Waits for a condition, during which the command must keep running.
  run.until = (condition) =>
    until(async () => {
      const status = run.status
      if (await condition()) return true
      assert.equal(status, undefined, run.stderr)
    })
  run.ends = async (status, pattern = /^/) => {
    assert.equal(await ended, status, run.stderr)
    assert.match(run.stderr, pattern)
    return run
  }
  return run
}

export const copy = (...args) => start(args).ends(0)

// Starts a proxy. `intercept` may respond by itself, or return a response, such as the one from `forward`.
export async function proxy(target, intercept) {
  const server = createServer(async (incoming, outgoing) => {
    const body = await buffer(incoming).catch(() => undefined)
    if (!body) return
    const { method, url, headers } = incoming
    const forward = (path = url) => send(method, target + path, headers, body)
    const response = await intercept({ method, url, headers, body, forward, outgoing })
    if (response) outgoing.writeHead(response.status, response.headers).end(response.body)
  })
  await once(server.listen(0, "127.0.0.1"), "listening")
  return `http://127.0.0.1:${server.address().port}`
}
