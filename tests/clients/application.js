// A web application that issues JWTs and serves their keys over HTTPS, and its page in headless Chromium.
//
// Arguments: the URL of a node, the port to listen on, and where to write the certificate. A line on stdin
// says that the cluster is ready.
/* global EventSource */
import { execFileSync } from "node:child_process"
import { generateKeyPairSync, sign } from "node:crypto"
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { createServer } from "node:https"
import { launch } from "./chromium.js"
import { end } from "./end.js"

const [node, port, certificate] = process.argv.slice(2)
const keys = {
  RS256: generateKeyPairSync("rsa", { modulusLength: 2048 }),
  ES256: generateKeyPairSync("ec", { namedCurve: "P-256" }),
}

function issue(alg) {
  const headwater = { prefixes: ["/users/1/"], allow: ["create", "append", "read"] }
  const claims = { iss: "app", aud: "streams", sub: "1", exp: Math.floor(Date.now() / 1000) + 600, headwater }
  const signed = [{ alg, kid: alg }, claims].map((it) => Buffer.from(JSON.stringify(it)).toString("base64url")).join(".")
  const signature = sign("sha256", Buffer.from(signed), { key: keys[alg].privateKey, dsaEncoding: "ieee-p1363" })
  return `${signed}.${signature.toString("base64url")}`
}

const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=issuer".split(" ")
const extensions = ["subjectAltName=IP:127.0.0.1", "basicConstraints=CA:FALSE"].flatMap((it) => ["-addext", it])
execFileSync("openssl", [...request, ...extensions, "-out", certificate, "-keyout", `${certificate}.key`])
const tls = { cert: readFileSync(certificate), key: readFileSync(`${certificate}.key`) }
const server = createServer(tls, ({ url }, response) => {
  const set = Object.entries(keys).map(([alg, it]) => ({ ...it.publicKey.export({ format: "jwk" }), alg, kid: alg }))
  if (url === "/jwks") response.end(JSON.stringify({ keys: set }))
  else response.writeHead(200, { "content-type": "text/html" }).end("<!doctype html><title>page</title>")
})
await once(server.listen(Number(port), "127.0.0.1"), "listening")
console.log(JSON.stringify({ listening: true }))
await once(process.stdin, "data")

const chrome = await launch()
const page = await chrome.newPage({ ignoreHTTPSErrors: true })
const input = { node, jwts: Object.keys(keys).map((alg) => [alg, issue(alg)]) }
await page.goto(`https://127.0.0.1:${port}`)
const result = await page.evaluate(async ({ node, jwts }) => {
  const send = (method, path, body, jwt = jwts[0][1]) =>
    fetch(node + path, { method, body, headers: { authorization: `Bearer ${jwt}`, "content-type": "application/json" } })
  const stream = "/users/1/chat"
  await send("PUT", stream)
  const { url } = await (await send("POST", "/__ds/signed-urls", JSON.stringify({ stream }))).json()
  const source = new EventSource(`${url}&offset=-1&live=sse`)
  const events = []
  for (const [alg, jwt] of jwts) {
    const received = new Promise((resolve) => source.addEventListener("data", resolve, { once: true }))
    await send("POST", stream, JSON.stringify(alg), jwt)
    events.push(...JSON.parse((await received).data))
  }
  const unsigned = new EventSource(`${node}${stream}?offset=-1&live=sse`)
  await new Promise((resolve) => (unsigned.onerror = unsigned.onopen = resolve))
  return {
    events,
    outside: (await send("PUT", "/users/2/chat")).status,
    unsigned: unsigned.readyState === EventSource.CLOSED ? "closed" : "open",
  }
}, input)
await page.goto(`https://localhost:${port}`)
const foreign = await page.evaluate((node) => fetch(`${node}/users/1/chat`).then(() => "read", () => "blocked"), node)
await chrome.close()
end({ ...result, foreign })
