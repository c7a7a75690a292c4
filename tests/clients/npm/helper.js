// Checks `startServer`. Argument: the binary.

import assert from "node:assert/strict"
import { spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, readFileSync, readdirSync, rmSync } from "node:fs"
import { createRequire } from "node:module"
import { tmpdir } from "node:os"
import path from "node:path"
import { runInNewContext } from "node:vm"
import { startServer } from "../../../host/deploy/npm/index.cjs"
import { SOURCE, until } from "./common.js"

const root = mkdtempSync(path.join(tmpdir(), "headwater-helper-"))
process.on("exit", () => rmSync(root, { recursive: true, force: true }))
// No server could start with the last setting.
Object.assign(process.env, { TMPDIR: root, HEADWATER_BINARY: process.argv[2], HEADWATER_LONG_POLL: "invalid" })

/** The processes that have a directory under `root` as an argument. */
function servers() {
  const pids = readdirSync("/proc").filter((name) => /^\d+$/.test(name))
  return pids.flatMap((pid) => {
    try {
      const args = readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0")
      return args.some((arg) => arg.startsWith(root)) ? [{ pid: Number(pid), command: args[1] }] : []
    } catch {
      return []
    }
  })
}

const leftovers = () => [...servers(), ...readdirSync(root)]
const cleaned = () => until(() => leftovers().length === 0)

/** Starts a test process that never stops its server, in its own process group. */
function startTest(afterwards) {
  const script = `require(${JSON.stringify(SOURCE)}).startServer().then(() => { console.log("ready"); ${afterwards} })`
  return spawn(process.execPath, ["-e", script], { detached: true, stdio: ["pipe", "pipe", "inherit"] })
}

/** Loads the helper without Node's globals, which Jest replaces with those of jsdom. */
function sandboxed() {
  const [file, exports] = [`${SOURCE}/index.cjs`, {}]
  runInNewContext(readFileSync(file, "utf8"), { exports, process, require: createRequire(file) })
  return exports
}

async function serversAreSeparate() {
  const flags = ["--long-poll", "10ms"]
  const [first, second] = await Promise.all([sandboxed().startServer(), startServer({ flags })])
  const headers = { "Content-Type": "text/plain" }
  assert.equal((await fetch(`${second.url}/a`, { method: "PUT", headers })).status, 201)
  assert.equal((await fetch(`${second.url}/a`, { method: "POST", headers, body: "one" })).status, 204)
  assert.equal(await (await fetch(`${second.url}/a`)).text(), "one")
  assert.equal((await fetch(`${first.url}/a`)).status, 404)
  assert.equal((await fetch(`${first.adminUrl}/ready`)).status, 200)
  assert.equal(leftovers().length, 6, "each server has two processes and a directory")
  await Promise.all([first.stop(), first.stop(), second[Symbol.asyncDispose]()])
  assert.deepEqual(leftovers(), [])
}

async function aFailedStartIsExplained() {
  await assert.rejects(startServer({ flags: ["--unknown"] }), /cannot start Headwater: it exited with 1.*--unknown/s)
  await assert.rejects(startServer({ flags: "--long-poll 1s" }), /flags must be an array/)
  await assert.rejects(startServer({ policy: { component: "builtin:rules", config: "x" } }), /optionally configFile/)
  const policy = { component: "builtin:rules", configFile: "absent.toml", onFailure: "refuse" }
  await assert.rejects(startServer({ policy }), /--initial-policy: cannot read absent.toml/)
  assert.deepEqual(leftovers(), [])
}

async function aTestForgetsToStop() {
  assert.deepEqual(await once(startTest(""), "exit"), [0, null])
  await cleaned()
}

async function aTestIsKilled() {
  const moments = [() => until(() => readdirSync(root).length > 0), (test) => once(test.stdout, "data")]
  for (const moment of moments) {
    const test = startTest("process.stdin.resume()")
    await moment(test)
    process.kill(-test.pid, "SIGKILL")
    await cleaned()
  }
}

async function theServerIsKilled() {
  const server = await startServer()
  process.kill(servers().find(({ command }) => command === "dev").pid, "SIGKILL")
  await server.stop()
  await cleaned()
}

for (const check of [serversAreSeparate, aFailedStartIsExplained, aTestForgetsToStop, aTestIsKilled, theServerIsKilled]) {
  console.log(check.name)
  await check()
}
console.log("passed")
