// Builds the package for `npm pack` and `npm install PATH`. Neither installs the dependencies of a checkout.
import { execSync } from "node:child_process"
import { copyFileSync, existsSync } from "node:fs"

// Scripts read the output of `npm pack`, so everything goes to stderr.
const options = { stdio: ["ignore", 2, 2] }

if (!existsSync("node_modules/typescript") || !existsSync("node_modules/eventsource-parser")) {
  // The flags override those of the outer command, which npm passes on in the environment.
  execSync(
    "npm ci --prefix . --include=dev --include=optional --no-global --no-dry-run --ignore-scripts --no-audit --no-fund",
    options,
  )
}
execSync("node node_modules/typescript/bin/tsc --build", options)
// npm leaves symbolic links out of a package.
copyFileSync("../LICENSE", "LICENSE")
