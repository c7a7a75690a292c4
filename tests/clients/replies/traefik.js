// Traefik in front of one container. As with its provider for Docker, the route exists only while the container runs.
import assert from "node:assert/strict"
import { mkdirSync, renameSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { eventually } from "./common.js"
import { directory, kill, startContainer, startGroup } from "./servers.js"

export async function startBehindTraefik(program, port) {
  const url = `http://127.0.0.1:${port}`
  const watched = join(directory, "routes")
  const requests = []
  let container = await startContainer()

  async function route(rule, status) {
    const routers = { headwater: { rule, service: "headwater" } }
    const services = { headwater: { loadBalancer: { servers: [{ url: container.url }] } } }
    // JSON is also YAML.
    writeFileSync(join(directory, "next.yml"), JSON.stringify({ http: { routers, services } }))
    renameSync(join(directory, "next.yml"), join(watched, "routes.yml"))
    await eventually(async () => assert.equal((await fetch(`${url}/__ds/ready`)).status, status))
  }

  mkdirSync(watched)
  writeFileSync(join(watched, "routes.yml"), "")
  const traefik = startGroup(program, [
    "--global.checkNewVersion=false",
    "--global.sendAnonymousUsage=false",
    `--entryPoints.web.address=127.0.0.1:${port}`,
    `--providers.file.directory=${watched}`,
    "--providers.providersThrottleDuration=10ms",
    "--accessLog.format=json",
    `--log.filePath=${join(directory, "traefik.log")}`,
  ])
  createInterface(traefik.stdout).on("line", (line) => {
    const { RequestMethod: method, RequestPath: path, DownstreamStatus: status, RouterName } = JSON.parse(line)
    requests.push({ method, path, status, isRouted: Boolean(RouterName) })
  })
  await eventually(() => fetch(url))
  await route("PathPrefix(`/`)", 200)

  /** Replaces the container. In between, `outage` runs, and Traefik responds with its own 404. */
  async function replace(outage) {
    await route("Host(`other.test`)", 404)
    await kill(container.child)
    await outage()
    container = await startContainer()
    await route("PathPrefix(`/`)", 200)
  }

  /** Waits until Traefik itself has refused this request twice, which shows a retry. */
  function refuses(method, path) {
    const matches = (each) => !each.isRouted && each.method === method && each.path.split("?")[0] === path
    return eventually(() => assert.ok(requests.filter(matches).length >= 2, `${method} ${path} is not retried`))
  }

  const batches = () => requests.filter(({ path, status }) => path.endsWith("/__ds/appends") && status === 200).length
  return { url, replace, refuses, batches }
}
