// Installs the npm packages with each command of docs/installing.md, and runs the helper under Jest.
//
// Argument: the directory of the release files.
import assert from "node:assert/strict"
import { exec } from "node:child_process"
import { once } from "node:events"
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs"
import { createServer } from "node:http"
import { tmpdir } from "node:os"
import path from "node:path"
import { promisify } from "node:util"

const FROM_LOCKFILE = { npm: "npm ci", pnpm: "pnpm install --frozen-lockfile", yarn: "yarn install --frozen-lockfile" }

const files = process.argv[2]
const packages = readdirSync(files).filter((name) => /^headwater-(?!client-).*\.tgz$/.test(name))
const guide = readFileSync(new URL("../../../docs/installing.md", import.meta.url), "utf8")
const root = mkdtempSync(path.join(tmpdir(), "headwater-npm-"))
process.on("exit", () => rmSync(root, { recursive: true, force: true }))

const lookups = []
const registry = createServer((request, response) => {
  lookups.push(request.url)
  response.writeHead(404).end("{}")
})
await once(registry.listen(0, "127.0.0.1").unref(), "listening")
const registryUrl = `http://127.0.0.1:${registry.address().port}/`
const env = {
  PATH: `${import.meta.dirname}/node_modules/.bin:${process.env.PATH}`,
  HOME: root,
  TMPDIR: root,
  npm_config_registry: registryUrl,
  pnpm_config_registry: registryUrl,
  pnpm_config_update_notifier: "false",
  npm_config_audit: "false",
  npm_config_update_notifier: "false",
  YARN_REGISTRY: registryUrl,
  YARN_CACHE_FOLDER: `${root}/yarn-cache`,
  YARN_DISABLE_SELF_UPDATE_CHECK: "true",
}

for (const [manager, reinstall] of Object.entries(FROM_LOCKFILE)) {
  const cwd = `${root}/${manager}`
  const run = async (command) => (await promisify(exec)(command, { cwd, env, timeout: 120_000 })).stdout
  mkdirSync(cwd)
  writeFileSync(`${cwd}/package.json`, JSON.stringify({ private: true }))
  for (const name of packages) copyFileSync(`${files}/${name}`, `${cwd}/${name}`)

  const [documented] = new RegExp(`${manager} (install|add) --[a-z-]+`).exec(guide)
  for (const install of [`${documented} ./*.tgz`, reinstall]) {
    rmSync(`${cwd}/node_modules`, { recursive: true, force: true })
    await run(install)
    assert.deepEqual(lookups, [], `${install} asked the registry`)
    assert.match(await run("node_modules/.bin/headwater --version"), /^headwater \d/)
  }

  copyFileSync(`${import.meta.dirname}/jest-test.cjs`, `${cwd}/helper.test.js`)
  for (const environment of ["node", "jsdom"]) await run(`jest --env ${environment}`)
  console.log(`${manager} and Jest passed`)
}
