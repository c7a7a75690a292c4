// The test helper. `index.d.cts` documents it.
//
// `headwater dev` cleans up by itself when its stdin closes, so that needs no code to run in a dying test process.
// Test runners replace globals such as `setTimeout` and `AbortSignal`, so use only those of the language and `process`.
"use strict"

const { spawn } = require("node:child_process")
const { randomUUID } = require("node:crypto")
const { once } = require("node:events")
const { rm } = require("node:fs/promises")
const { Socket } = require("node:net")
const { tmpdir } = require("node:os")
const path = require("node:path")
const { createInterface } = require("node:readline")
const { setTimeout: sleep } = require("node:timers/promises")
const { findBinary } = require("./binary.cjs")

const DEV = ["dev", "--nodes", "1", "--port", "0", "--temporary", "--exit-with-stdin", "--json"]
const START_TIMEOUT_SECONDS = 60
const MAX_LOG_LENGTH = 65_536

/**
 * @param {import("./index.d.cts").PolicyOptions | undefined} policy
 * @returns {string[]}
 */
function policyFlags(policy) {
  if (policy === undefined) return []
  const { component, configFile, onFailure, ...unknown } = policy
  if (!component || Object.keys(unknown).length > 0) {
    throw new TypeError("policy must be an object with component, and optionally configFile and onFailure")
  }
  const flags = [`--initial-policy=${component}`]
  if (configFile) flags.push(`--initial-policy-config=${configFile}`)
  if (onFailure) flags.push(`--initial-policy-on-failure=${onFailure}`)
  return flags
}

/** A running `headwater dev`. */
class Dev {
  log = ""

  /** @param {readonly string[]} flags */
  constructor(flags) {
    const dir = path.resolve(tmpdir(), `headwater-${randomUUID()}`)
    // In its own process group, it survives a kill of the test's group for long enough to clean up.
    const options = { detached: true, env: environment() }
    this.child = spawn(findBinary(), [...DEV, "--dir", dir, "--", ...flags], options)
    this.child.on("error", (error) => (this.log += error.message))
    this.child.stderr.setEncoding("utf8").on("data", (text) => (this.log = (this.log + text).slice(-MAX_LOG_LENGTH)))
    /** @type {Promise<number | string>} The exit code or signal. */
    this.ended = new Promise((resolve) => this.child.on("close", (code, signal) => resolve(code ?? String(signal))))
    this.cleaned = this.ended.then((status) => (status === 0 ? undefined : this.cleanUp(dir)))
  }

  /** @returns {Promise<{ url: string, admin_url: string }>} */
  async ready() {
    const printed = once(createInterface(this.child.stdout), "line")
    const late = sleep(START_TIMEOUT_SECONDS * 1000, undefined, { ref: false }).then(() => {
      throw new Error(`it was not ready after ${START_TIMEOUT_SECONDS} seconds`)
    })
    const exited = this.ended.then((status) => Promise.reject(new Error(`it exited with ${status}`)))
    const [line] = await Promise.race([printed, late, exited])
    return JSON.parse(line).nodes[0]
  }

  /** @param {"ref" | "unref"} method Whether the server keeps this process alive. */
  setHandles(method) {
    this.child[method]()
    for (const pipe of this.child.stdio) if (pipe instanceof Socket) pipe[method]()
  }

  /** @returns {Promise<void>} */
  stop() {
    this.setHandles("ref")
    this.child.stdin.destroy()
    return this.cleaned
  }

  /**
   * Does what `dev` could not, if it was killed.
   * @param {string} dir
   * @returns {Promise<void>}
   */
  async cleanUp(dir) {
    try {
      if (this.child.pid) process.kill(-this.child.pid, "SIGKILL")
    } catch {
      // Its node has exited too.
    }
    await rm(dir, { recursive: true, force: true, maxRetries: 5 })
  }
}

/**
 * Omits Headwater's settings, which could point the server at a real store.
 * @returns {NodeJS.ProcessEnv}
 */
function environment() {
  const variables = Object.entries(process.env)
  return Object.fromEntries(variables.filter(([name]) => !name.startsWith("HEADWATER_") || name === "HEADWATER_LOG"))
}

/** @type {typeof import("./index.d.cts").startServer} */
exports.startServer = async function startServer({ flags = [], policy } = {}) {
  /** @type {Dev | undefined} */
  let started
  try {
    if (!Array.isArray(flags)) throw new TypeError('flags must be an array, such as ["--long-poll", "1s"]')
    const dev = (started = new Dev([...policyFlags(policy), ...flags]))
    const { url, admin_url: adminUrl } = await dev.ready()
    dev.setHandles("unref")
    const stop = () => dev.stop()
    return { url, adminUrl, log: () => dev.log, stop, [Symbol.asyncDispose]: stop }
  } catch (cause) {
    await started?.stop()
    const reason = cause instanceof Error ? cause.message : cause
    throw new Error(`cannot start Headwater: ${reason}\n${started?.log ?? ""}`.trimEnd(), { cause })
  }
}
