// Starts the servers of these tests. Each ends with the script.
//
// Every script's arguments: the binary, an empty directory, and two reserved ports.
import assert from "node:assert/strict"
import { execFile, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync } from "node:fs"
import { connect, createServer } from "node:net"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { promisify } from "node:util"
import { eventually } from "./common.js"

export const [binary, directory, serverPort, appPort, ...extraArguments] = process.argv.slice(2)
export const TOKEN = "0123456789abcdef0123456789abcdef"

const children = new Set()
process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")))

/** Starts a process, which is killed at the script's end. Its stderr is the script's. */
export function start(program, args, { env, cwd = directory } = {}) {
  const child = spawn(program, args, { cwd, env: { ...process.env, ...env }, stdio: ["pipe", "pipe", "inherit"] })
  children.add(child)
  return child
}

/** Like `start`, for a server whose workers must be killed with it. */
export function startGroup(program, args, { env } = {}) {
  const stdio = ["pipe", "pipe", "inherit"]
  // The pipe also closes if the script is killed.
  const script = '"$@" </dev/null & read -r line; kill -s KILL 0'
  const options = { cwd: directory, env: { ...process.env, ...env }, stdio, detached: true }
  return spawn("sh", ["-c", script, "sh", program, ...args], options)
}

export async function kill(child) {
  assert.ok(child.kill("SIGKILL"), "the process has exited already")
  await once(child, "exit")
}

/** Returns the first line that the process prints. */
export async function firstLine(child) {
  for await (const line of createInterface(child.stdout)) return line
  assert.fail(`${child.spawnargs.join(" ")} exited`)
}

export async function command(...args) {
  return (await promisify(execFile)(binary, args)).stdout.trim()
}

/** Starts `serve --single`, which requires tokens. Each call is a new container on the same store and port. */
export async function startContainer(flags = []) {
  const addresses = ["--listen", `127.0.0.1:${serverPort}`, "--admin", "127.0.0.1:0", "--peer", "127.0.0.1:0"]
  const paths = ["--store", join(directory, "store"), "--data", mkdtempSync(join(directory, "data-"))]
  const env = { HEADWATER_APP_TOKEN: TOKEN }
  const child = start(binary, ["serve", "--single", "--exit-with-stdin", ...addresses, ...paths, ...flags], { env })
  const url = `http://127.0.0.1:${serverPort}`
  await eventually(async () => assert.ok((await fetch(`${url}/__ds/ready`)).ok))
  return { url, child }
}

/** Starts `headwater dev`. Node 1 gets all streams, until `killOwner` lets node 2 take over. */
export async function startCluster(nodes, env = {}) {
  const dir = join(directory, "cluster")
  const flags = ["--nodes", String(nodes), "--slots", nodes > 1 ? "1,0" : "1", "--port", "0", "--dir", dir]
  // It is not killed, because it must stop its nodes.
  const child = start(binary, ["dev", ...flags, "--json", "--temporary", "--exit-with-stdin"], {
    env: { HEADWATER_LOG: "info,openraft=off", ...env },
  })
  children.delete(child)
  const started = JSON.parse(await firstLine(child)).nodes
  const killNode = (id) => command("dev", "kill", String(id), "--dir", dir)
  return {
    urls: started.map(({ url }) => url),
    killNode,
    async killOwner() {
      await eventually(() => command("slots", "2", "1", "--admin", started[1].admin_url))
      await killNode(1)
    },
  }
}

/** A TCP proxy that breaks connections. While `silent` is set, it passes nothing on and closes nothing. */
export async function startProxy(target) {
  const sockets = new Set()
  const proxy = { silent: false, cut: () => sockets.forEach((socket) => socket.destroy()) }
  function relay(from, to) {
    sockets.add(from)
    from.on("data", (data) => proxy.silent || to.write(data))
    from.on("error", () => to.destroy())
    from.on("close", () => {
      sockets.delete(from)
      if (!proxy.silent) to.end()
    })
  }
  const server = createServer((client) => {
    const upstream = connect(new URL(target).port, "127.0.0.1")
    relay(client, upstream)
    relay(upstream, client)
  })
  proxy.url = await listen(server)
  return proxy
}

export async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening")
  return `http://127.0.0.1:${server.address().port}`
}
