// The client against one container that requires tokens.
import { pass } from "./common.js"
import { checkFailures, checkSilentRead } from "./failures.js"
import { checkOperations } from "./operations.js"
import { checkOrder } from "./order.js"
import { checkReading } from "./reading.js"
import { startContainer, TOKEN } from "./servers.js"
import { checkWriting } from "./writing.js"

const { url } = await startContainer(["--max-catch-up", "1MiB"])
const options = { url, token: TOKEN }
// The groups wait more than they compute, so they run side by side.
const groups = [checkOperations, checkOrder, checkReading, checkFailures, checkSilentRead, checkWriting]
await Promise.all(groups.map((checks) => checks(options)))
await pass()
