#!/usr/bin/env node
// The `headwater` command. The binary replaces this process, so that every signal reaches it, even SIGKILL.
"use strict"

const { findBinary } = require("./binary.cjs")

try {
  const binary = findBinary()
  if (!process.execve) throw new Error("this version of Node.js is too old. Install Node.js 26 or later")
  process.execve(binary, [binary, ...process.argv.slice(2)], process.env)
} catch (error) {
  console.error(`headwater: cannot start: ${error instanceof Error ? error.message : error}`)
  process.exit(1)
}
