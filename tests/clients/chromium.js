// Starts headless Chromium.
import { chromium } from "playwright-core"
import { execFileSync } from "node:child_process"

function browser() {
  if (process.env.HEADWATER_CHROMIUM) return process.env.HEADWATER_CHROMIUM
  try {
    return execFileSync("sh", ["-c", "command -v chromium || command -v chromium-browser"]).toString().trim()
  } catch {
    console.error("there is no chromium on the PATH: run `tests/run install`, or name one in HEADWATER_CHROMIUM")
    process.exit(1)
  }
}

export function launch() {
  // Without these Chromium looks for hosts of its maker at every start.
  const quiet = ["background-networking", "component-update", "sync", "gpu", "quic"].map((it) => `--disable-${it}`)
  return chromium.launch({ executablePath: browser(), args: ["--no-first-run", ...quiet] })
}
