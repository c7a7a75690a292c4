// Follows docs/guide/replies.md in an empty directory: saves its programs, runs its commands, and uses its pages.
// It then does the same for the chat of docs/ai-sdk.md, which uses the same server.
import assert from "node:assert/strict"
import { execFile } from "node:child_process"
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs"
import { delimiter, dirname, join } from "node:path"
import { promisify } from "node:util"
import { check, eventually, Headwater, inRepository, range } from "./common.js"
import { checkNextChat } from "./next.js"
import { EXAMPLE, grows, inChromium, press, send, shows } from "./pages.js"
import { appPort, binary, directory, firstLine, kill, serverPort, start } from "./servers.js"

const withTestPorts = (page) => page.replace(/\b(4437|3000)\b/g, (port) => (port === "4437" ? serverPort : appPort))
const original = readFileSync(inRepository("docs/guide/replies.md"), "utf8")
const adapted = withTestPorts(original).replace("headwater serve", "headwater serve --exit-with-stdin")
const aiSdkPage = withTestPorts(readFileSync(inRepository("docs/ai-sdk.md"), "utf8"))
const SERVER = `http://127.0.0.1:${serverPort}`
const APP = `http://127.0.0.1:${appPort}/`

process.chdir(directory)
Object.assign(process.env, {
  PATH: dirname(binary) + delimiter + process.env.PATH,
  HEADWATER_ADMIN: "127.0.0.1:0",
  HEADWATER_PEER: "127.0.0.1:0",
  HEADWATER_LOG: "error",
  npm_config_update_notifier: "false",
})

/** Returns the code block that contains this text. */
function block(text, page = adapted) {
  const found = page.split("```").filter((part, index) => index % 2 === 1 && part.includes(text))
  assert.equal(found.length, 1, text)
  return found[0].slice(found[0].indexOf("\n") + 1)
}

async function shell(script) {
  return (await promisify(execFile)("sh", ["-ec", script])).stdout
}

/** Runs the commands of a block, and returns a function that starts its last one. */
async function prepare(text) {
  const lines = block(text).trim().split("\n")
  await shell(lines.slice(0, -1).join("\n"))
  return () => start("sh", ["-c", `exec ${lines.at(-1)}`])
}

function run(code) {
  writeFileSync("snippet.mjs", code)
  return shell("node snippet.mjs")
}

await check("the packed client installs", async () => {
  const [, pack] = /npm install "\.\/\$\((.*)\)"/.exec(block("npm init"))
  const file = (await shell(pack.replace("CHECKOUT/", inRepository("")))).trim()
  mkdirSync("node_modules/headwater-client", { recursive: true })
  await shell(`tar -xzf ${file} -C node_modules/headwater-client --strip-components 1`)
  assert.match(readFileSync("node_modules/headwater-client/LICENSE", "utf8"), /Apache License/)
  // The tests do not use the registry.
  for (const name of readdirSync(join(EXAMPLE, "node_modules"))) {
    if (name !== "headwater-client") symlinkSync(join(EXAMPLE, "node_modules", name), join("node_modules", name))
  }
})

const startHeadwater = await prepare("headwater serve")
const ready = () => eventually(async () => assert.ok((await fetch(`${SERVER}/__ds/ready`)).ok))
let headwater = startHeadwater()
writeFileSync("server.mjs", block("new Hono"))
writeFileSync("page.mjs", block("readUrl("))
writeFileSync("public/index.html", block("<!doctype"))
const startBackend = await prepare("npx esbuild")
const backend = startBackend()
const options = { url: SERVER, token: readFileSync("token", "utf8") }
const streams = new Headwater(options)
const CLIENT = `import { Headwater } from "headwater-client"\nconst streams = new Headwater(${JSON.stringify(options)})\n`
await check("the servers start", () => Promise.all([ready(), firstLine(backend)]))

await check("the lines of the client's README", async () => {
  const readme = readFileSync(inRepository("host/client/typescript/README.md"), "utf8")
  assert.equal(block('"Hello"', readme), block('"Hello"', original))
  const code = block('"Hello"').replace(`{ url: "${SERVER}" }`, JSON.stringify(options))
  assert.equal(await run(code), "Hello\n, \nworld\n{ reason: 'completed' }\n")
})

await check("a saved offset", async (name) => {
  await streams.write(name, () => ["a", "b", "c"])
  const resume = `{ ${block("saved.offset")} }\n`
  const state = `const name = "${name}"\nconst saved = { text: "" }\n`
  assert.equal(await run(`${CLIENT}${state}${resume}${resume}console.log(saved.text)`), "abc\n")
})

await inChromium(async (open) => {
  const page = await open(APP)
  const replies = page.locator("p")
  const whole = (prompt) =>
    range(200)
      .map((index) => `${prompt} ${index + 1}. `)
      .join("")
  let stopped

  await check("a reload and a stop", async () => {
    await send(page, "first")
    const { length } = await grows(replies, whole("first"))
    await page.reload()
    await grows(replies, whole("first"), length)
    await press(page, "Stop")
    await page.getByText("[stopped]").waitFor()
    stopped = await replies.textContent()
    assert.ok(whole("first").startsWith(stopped.replace("[stopped]", "")), stopped)
  })

  await check("the history", async () => {
    const expected = `stopped ${stopped.replace("[stopped]", "")}\n`
    assert.equal(await run(CLIENT + block("streams.list")), expected)
  })

  await check("a kill of Headwater", async () => {
    await send(page, "second")
    await grows(replies.nth(1), whole("second"))
    await kill(headwater)
    headwater = startHeadwater()
    await shows(replies, [stopped, `${whole("second")}[completed]`])
  })

  await kill(backend)
  for (const version of [6, 7]) await checkNextChat(version, (text) => block(text, aiSdkPage), open)
})
