// Checks the `headwater` command of the npm package. Argument: the binary.

import assert from "node:assert/strict"
import { spawn, spawnSync } from "node:child_process"
import { once } from "node:events"
import { cpSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import path from "node:path"
import { SOURCE } from "./common.js"

const root = mkdtempSync(path.join(tmpdir(), "headwater-launcher-"))
process.on("exit", () => rmSync(root, { recursive: true, force: true }))
cpSync(SOURCE, `${root}/node_modules/headwater`, { recursive: true })
const binaryPackage = `headwater-linux-${process.arch}`
const manifest = { peerDependencies: { [binaryPackage]: "1.0.0" } }
writeFileSync(`${root}/node_modules/headwater/package.json`, JSON.stringify(manifest))
const launcher = `${root}/node_modules/headwater/cli.cjs`
delete process.env.HEADWATER_BINARY
// Stands in for the binary where a check needs a certain behaviour.
const shell = { env: { ...process.env, HEADWATER_BINARY: "/bin/sh" } }

function installBinary(glibc) {
  const dir = `${root}/node_modules/${binaryPackage}`
  rmSync(dir, { recursive: true, force: true })
  mkdirSync(dir)
  writeFileSync(`${dir}/package.json`, JSON.stringify({ glibc }))
  symlinkSync(process.argv[2], `${dir}/headwater`)
}

const launch = (args, options) => spawnSync(process.execPath, [launcher, ...args], { encoding: "utf8", ...options })

/** `setup` runs before the launcher, and can imitate another platform. */
function assertRefused(setup, message) {
  const script = `${setup}; require(${JSON.stringify(launcher)})`
  const { status, stderr } = spawnSync(process.execPath, ["-e", script], { encoding: "utf8" })
  assert.match(stderr, /^headwater: cannot start: .*\n$/)
  assert.match(stderr, message)
  assert.equal(status, 1)
}

assertRefused("", /headwater-linux-\w+, which has the binary, is not installed/)
installBinary("2.100")
assertRefused("", /needs glibc 2\.100 or later, and this system has 2\.\d+/)
installBinary("2.4")
assertRefused('Object.defineProperty(process, "platform", { value: "darwin" })', /for darwin-\w+, only for linux-/)
assertRefused("process.report.getReport = () => ({ header: {} })", /needs glibc, which this system does not use/)
assertRefused('process.env.HEADWATER_BINARY = "/"', /not an executable file. Correct or unset HEADWATER_BINARY/)

assert.match(launch(["--version"]).stdout, /^headwater \d/)
assert.equal(launch(["--unknown"]).status, 2)
assert.equal(launch(["-c", 'cat; echo "$0"', "a b"], { ...shell, input: "input " }).stdout, "input a b\n")
for (const name of ["TERM", "KILL"]) assert.equal(launch(["-c", `kill -${name} $$`], shell).signal, `SIG${name}`)

async function assertForwarded(name) {
  const script = `trap "exit 42" ${name}; echo ready; while kill -0 ${process.pid}; do sleep 0.05; done`
  const child = spawn(process.execPath, [launcher, "-c", script], shell)
  await once(child.stdout, "data")
  child.kill(`SIG${name}`)
  assert.deepEqual(await once(child, "exit"), [42, null], name)
}

await Promise.all(["TERM", "INT", "QUIT", "HUP", "USR1", "USR2", "ALRM"].map(assertForwarded))
console.log("passed")
