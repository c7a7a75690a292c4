// The backends of `deployed.js`. Each takes Headwater's URL and Python, and returns these:
//
// - `begin()` starts a reply that does not end, and returns the `name` of its stream and a function that `stop`s it.
// - `token(index)` is that reply's token with this index, and `tokensOf(messages)` selects the tokens of a stream.
// - `isAlone` says that each process writes one reply, and so sends no batches.
// - `spans()` returns the names of the spans that appends and batches could have made.
import assert from "node:assert/strict"
import { execFile } from "node:child_process"
import { cpSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { createInterface } from "node:readline"
import { promisify } from "node:util"
import { HeadwaterChatTransport } from "../../../host/client/typescript/dist/ai-sdk/index.js"
import { eventually, inRepository, range } from "./common.js"
import { codeOf, tracing } from "./manual.js"
import { appPort, directory, startGroup, TOKEN } from "./servers.js"

const APP = `http://127.0.0.1:${appPort}`
/** Five minutes of tokens. */
const PROMPT = range(3000).join(" ")

const listens = () => eventually(() => fetch(APP))

async function post(path, body) {
  const response = await fetch(APP + path, { method: "POST", body })
  assert.equal(response.status, 200, path)
  return response.text()
}

function save(files) {
  for (const [path, code] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, path)), { recursive: true })
    writeFileSync(join(directory, path), code)
  }
}

/** Collects the lines that a process prints for its spans. */
function spansOf(child) {
  const spans = []
  createInterface(child.stdout).on("line", (line) => line.startsWith("span ") && spans.push(line.slice(5)))
  return () => spans
}

function startPython(url, python, words, env = {}) {
  const paths = ["host/client/python", "docs/examples", "tests/clients/python_client"].map(inRepository)
  const settings = { PYTHONPATH: paths.join(":"), HEADWATER_URL: url, HEADWATER_TOKEN: TOKEN, ...env }
  startGroup(python, ["-B", "-m", ...words.split(" ")], { env: settings }).stdout.resume()
}

function pythonApp(request) {
  async function begin() {
    const { id } = JSON.parse(await request())
    return { name: `/replies/${id}`, stop: () => post(`/replies/${id}/stop`) }
  }
  return { begin, token: (index) => `${index} ` }
}

async function uvicorn(url, python) {
  startPython(url, python, `uvicorn backend:app --loop uvloop --port ${appPort} --log-level warning`)
  await listens()
  return pythonApp(() => post(`/replies?${new URLSearchParams({ prompt: PROMPT })}`))
}

async function gunicorn(url, python, options, env) {
  const command = `gunicorn django_backend --bind 127.0.0.1:${appPort} --timeout 0 --no-control-socket ${options}`
  startPython(url, python, command, env)
  await listens()
  return pythonApp(() => post("/replies", PROMPT))
}

async function celery(url, python, pool) {
  const env = { BROKER: join(directory, "broker") }
  mkdirSync(env.BROKER)
  const isAlone = pool === "prefork"
  const options = `--pool ${pool} --concurrency ${isAlone ? 3 : 16}`
  startPython(url, python, `celery --app django_backend:celery worker ${options}`, env)
  return { ...(await gunicorn(url, python, "--workers 1", env)), isAlone }
}

async function hono(url) {
  const server = codeOf("guide/replies.md", "new Hono", url)
    .replace("port: 3000", `port: ${appPort}`)
    .replace("<= 200", "< Infinity")
  save({ token: TOKEN, "server.mjs": server, "tracing.mjs": tracing(url, '(span) => console.log("span", span.name)') })
  mkdirSync(join(directory, "public"))
  symlinkSync(inRepository("docs/examples/chat/node_modules"), join(directory, "node_modules"))
  const spans = spansOf(startGroup(process.execPath, ["--import", "./tracing.mjs", "server.mjs"]))
  await listens()

  async function begin() {
    const id = await post("/replies", "word")
    return { name: `/replies/guest/${id}`, stop: () => post(`/replies/${id}/stop`) }
  }
  return { begin, token: (index) => `word ${index + 1}. `, spans }
}

/** Counts until it is aborted. */
const MODEL = `import { MockLanguageModelV3 } from "ai/test"
  export const model = new MockLanguageModelV3({
    async doStream({ abortSignal }) {
      async function* chunks() {
        yield { type: "text-start", id: "0" }
        for (let count = 0; !abortSignal.aborted; count++) {
          yield { type: "text-delta", id: "0", delta: count + " " }
          await new Promise((resolve) => setTimeout(resolve, 100))
        }
      }
      return { stream: ReadableStream.from(chunks()) }
    },
  })`

const PRINTS_SPANS = `spanProcessors: [
    { onStart() {}, onEnd: (span) => console.log("span", span.name), async forceFlush() {}, async shutdown() {} },
  ],`

/** Bundlers follow no link out of the project, so the packages are copies. */
function installNext() {
  const modules = join(directory, "node_modules")
  cpSync(inRepository("tests/tools/next/node_modules"), modules, { recursive: true, verbatimSymlinks: true })
  const client = inRepository("host/client/typescript")
  for (const part of ["package.json", "dist", "node_modules/eventsource-parser"]) {
    cpSync(join(client, part), join(modules, "headwater-client", part), { recursive: true })
  }
  return join(modules, "next/dist/bin/next")
}

async function next(url) {
  const code = (text) => codeOf("ai-sdk.md", text, url)
  save({
    "package.json": "{}",
    "instrumentation.js": codeOf("clients.md", "registerOTel", url).replace("registerOTel({", `$&${PRINTS_SPANS}`),
    "app/layout.jsx": "export default ({ children }) => <html><body>{children}</body></html>",
    "app/services.js": code("function saveChat").replace(/export const model.*/, MODEL),
    "app/api/chat/route.js": code("createChatHandler({"),
    "app/chat.jsx": code("useChat({"),
    "app/chat/[id]/page.jsx": code("function Page"),
  })
  const program = installNext()
  const env = { ...process.env, HEADWATER_TOKEN: TOKEN, NEXT_TELEMETRY_DISABLED: "1" }
  // The driver expects a line of progress each minute.
  const progress = setInterval(() => console.log(JSON.stringify({ step: "next build" })), 10_000)
  await promisify(execFile)(process.execPath, [program, "build"], { cwd: directory, env })
  clearInterval(progress)
  const spans = spansOf(startGroup(process.execPath, [program, "start", "-H", "127.0.0.1", "-p", appPort], { env }))
  await listens()

  async function begin() {
    const chatId = crypto.randomUUID()
    const messages = [{ id: "question", role: "user", parts: [{ type: "text", text: "Count" }] }]
    const transport = new HeadwaterChatTransport({ api: `${APP}/api/chat` })
    const link = await transport.backend.send({ chatId, messages, trigger: "submit-message" })
    return { name: new URL(link.url).pathname, stop: () => transport.stop(chatId) }
  }
  const tokensOf = (messages) => messages.filter(({ type }) => type === "text-delta").map(({ delta }) => delta)
  return { begin, token: (index) => `${index} `, tokensOf, spans }
}

export const APPS = {
  uvicorn,
  "gunicorn-threads": (url, python) => gunicorn(url, python, "--preload --workers 2 --threads 4"),
  "gunicorn-gevent": (url, python) => gunicorn(url, python, "--workers 2 --worker-class gevent"),
  "celery-threads": (url, python) => celery(url, python, "threads"),
  "celery-prefork": (url, python) => celery(url, python, "prefork"),
  hono,
  next,
}
