#!/usr/bin/env node
// The `headwater` command: runs the binary with this process's arguments, streams, signals and exit status.
"use strict"

const { spawn } = require("node:child_process")
const { constants } = require("node:os")
const { findBinary } = require("./binary.cjs")

/** @type {NodeJS.Signals[]} All that the binary handles. */
const SIGNALS = ["SIGTERM", "SIGINT", "SIGQUIT", "SIGHUP", "SIGUSR1", "SIGUSR2", "SIGALRM"]

/**
 * @param {string} binary
 * @param {string[]} args
 */
function runAsChild(binary, args) {
  // Before the child starts, so that a signal never leaves it behind.
  for (const signal of SIGNALS) process.on(signal, () => child.kill(signal))
  const child = spawn(binary, args, { stdio: "inherit" })
  child.on("error", fail)
  child.on("exit", (code, signal) => {
    if (!signal) process.exit(code)
    // A shell's code for the signal, in case Node ignores it.
    process.exitCode = 128 + constants.signals[signal]
    process.removeAllListeners(signal)
    process.kill(process.pid, signal)
  })
}

/** @param {unknown} error */
function fail(error) {
  console.error(`headwater: cannot start: ${error instanceof Error ? error.message : error}`)
  process.exit(1)
}

try {
  const [binary, args] = [findBinary(), process.argv.slice(2)]
  // From Node 22.15, the binary replaces this process. Only then does SIGKILL reach it.
  if ("execve" in process && typeof process.execve === "function") {
    process.execve(binary, [binary, ...args], process.env)
  }
  runAsChild(binary, args)
} catch (error) {
  fail(error)
}
