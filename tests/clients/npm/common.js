import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"

export const SOURCE = fileURLToPath(new URL("../../../host/deploy/npm", import.meta.url))

/** Waits for a condition. The Rust test that runs this script has the timeout. */
export async function until(condition) {
  while (!condition()) await sleep(20)
}
