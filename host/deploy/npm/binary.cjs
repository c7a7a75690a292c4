// Finds the binary in the package for this platform, or explains why there is none.
"use strict"

const { accessSync, constants, statSync } = require("node:fs")
const path = require("node:path")
const { peerDependencies } = require("./package.json")

const ALTERNATIVES = "Use a Linux container, or build Headwater from source and set HEADWATER_BINARY to its path"

/** @returns {string} An absolute path. */
function findBinary() {
  const override = process.env.HEADWATER_BINARY
  const binary = override ? path.resolve(override) : packagedBinary()
  if (!isExecutable(binary)) {
    const remedy = override ? "Correct or unset HEADWATER_BINARY" : "Delete node_modules and install again"
    throw new Error(`${binary} is not an executable file. ${remedy}`)
  }
  return binary
}

/** @returns {string} */
function packagedBinary() {
  const platform = `${process.platform}-${process.arch}`
  const name = `headwater-${platform}`
  if (!(name in peerDependencies)) {
    const available = Object.keys(peerDependencies).join(", ").replaceAll("headwater-", "")
    throw new Error(`this package has no binary for ${platform}, only for ${available}. ${ALTERNATIVES}`)
  }
  const glibc = glibcVersion()
  if (!glibc) throw new Error(`the binary needs glibc, which this system does not use. ${ALTERNATIVES}`)
  const manifest = findManifest(name)
  /** @type {string} */
  const required = require(manifest).glibc
  if (glibc.localeCompare(required, "en", { numeric: true }) < 0) {
    throw new Error(`the binary needs glibc ${required} or later, and this system has ${glibc}. ${ALTERNATIVES}`)
  }
  return path.join(path.dirname(manifest), "headwater")
}

/**
 * @param {string} name
 * @returns {string}
 */
function findManifest(name) {
  try {
    return require.resolve(`${name}/package.json`)
  } catch (cause) {
    throw new Error(
      `the package ${name}, which has the binary, is not installed. Install it together with headwater, on this ` +
        "platform and without --omit=optional",
      { cause },
    )
  }
}

/** @returns {string | undefined} */
function glibcVersion() {
  const report = /** @type {NodeJS.ProcessReport & { excludeNetwork: boolean }} */ (process.report)
  const { excludeNetwork } = report
  // Otherwise the report looks up the name of each open socket's address.
  report.excludeNetwork = true
  const { header } = /** @type {{ header: { glibcVersionRuntime?: string } }} */ (report.getReport())
  report.excludeNetwork = excludeNetwork
  return header.glibcVersionRuntime
}

/**
 * @param {string} file
 * @returns {boolean}
 */
function isExecutable(file) {
  try {
    accessSync(file, constants.X_OK)
    return statSync(file).isFile()
  } catch {
    return false
  }
}

exports.findBinary = findBinary
