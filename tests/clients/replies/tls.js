// A load balancer with TLS and HTTP/2, whose first node goes silent. The first request is also the process's first.
import assert from "node:assert/strict"
import { execFileSync } from "node:child_process"
import { createSecureServer } from "node:http2"
import { setDefaultCACertificates } from "node:tls"
import { check, Headwater, pass } from "./common.js"
import { listen } from "./servers.js"

const REQUEST = "req -x509 -newkey ed25519 -nodes -keyout - -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
const pem = execFileSync("openssl", REQUEST.split(" "), { encoding: "utf8", stdio: "pipe" })
setDefaultCACertificates([pem.slice(pem.indexOf("-----BEGIN CERTIFICATE"))])

/** Nothing responds on the connection of the first request. */
async function appendPastSilentNode(name) {
  const versions = []
  let silentPort
  const server = createSecureServer({ key: pem, cert: pem, allowHTTP1: true }, (request, response) => {
    versions.push(request.httpVersion)
    silentPort ??= request.socket.remotePort
    if (request.socket.remotePort !== silentPort) response.writeHead(204).end()
  })
  const url = (await listen(server)).replace("http:", "https:")
  const onRetry = () => assert.ok(versions.length < 3, `the retries stay on the silent node: ${versions}`)

  await new Headwater({ url, timeout: 1, retryFor: 3600, onRetry }).append(name, 1)
  assert.deepEqual(new Set(versions), new Set(["1.1"]))
}

await check("a retry takes a new connection", appendPastSilentNode)

await check("also if a framework has wrapped fetch", async (name) => {
  const original = fetch
  let calls = 0
  globalThis.fetch = (url, init) => {
    calls += 1
    return original(url, init)
  }
  await appendPastSilentNode(name)
  assert.ok(calls >= 2)
})
await pass()
