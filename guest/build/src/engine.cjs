// Makes builds reproducible. jco loads this file in place of `componentize-qjs`.
//
// A component contains a snapshot of QuickJS's memory, and QuickJS seeds its hashes from the clock when it starts.
// `componentize-qjs` has no option for the clock, but it accepts another engine. So it gets a copy of its own, in
// which the clocks and the random seed are zero.

const { readFileSync, realpathSync, writeFileSync } = require("node:fs")
const { createRequire } = require("node:module")
const { basename } = require("node:path")
const { Library } = require("./wasm.cjs")

// Resolved from jco, because a package manager may hide indirect dependencies from the project.
const backend = createRequire(realpathSync(process.argv[1]))("componentize-qjs")

const [NO_LOCALS, END, LOCAL_GET, I64_STORE, I64_CONST] = [0x00, 0x0b, 0x20, 0x37, 0x42]
const storeZero = (offset) => [LOCAL_GET, 0, I64_CONST, 0, I64_STORE, 0, offset]
const RETURN_ZERO = [NO_LOCALS, I64_CONST, 0, END]
/** For a result of 16 bytes, whose address is the argument. */
const STORE_ZEROS = [NO_LOCALS, ...storeZero(0), ...storeZero(8), END]

const REPLACEMENTS = new Map([
  ["wasi:clocks/monotonic-clock#now", RETURN_ZERO],
  ["wasi:clocks/wall-clock#now", STORE_ZEROS],
  ["wasi:random/insecure-seed#insecure-seed", STORE_ZEROS],
])

/** The addon embeds four engines: with and without async, and optimized for speed or size. */
function findEngine() {
  const addon = Object.keys(require.cache).find((file) => /^componentize-qjs.*\.node$/.test(basename(file)))
  if (!addon) return undefined
  const [fastest] = Array.from(Library.within(readFileSync(addon)))
    .filter(({ imports }) => imports.some(({ module }) => module === "local:init/module-loader"))
    .filter(({ imports }) => !imports.some(({ name }) => name.includes("[waitable-")))
    .sort((a, b) => b.codeSize - a.codeSize)
  return fastest
}

exports.componentize = (options) => {
  const engine = options.runtime ? undefined : findEngine()
  if (!engine) return backend.componentize(options)
  for (const imported of engine.imports) {
    const body = REPLACEMENTS.get(`${imported.module.replace(/@0\.2\.\d+$/, "")}#${imported.name}`)
    if (body) engine.define(imported, body)
  }
  // `javascript.rs` warns if this file is missing.
  writeFileSync("engine.wasm", engine.encode())
  return backend.componentize({ ...options, sync: undefined, runtime: realpathSync("engine.wasm") })
}
