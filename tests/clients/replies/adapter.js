// The adapter between the AI SDK's own `Chat` and `streamText`. The extra argument is the SDK's major version.
import { checkBasics } from "./chats/basics.js"
import { checkDeletion, checkWithoutListing } from "./chats/deletion.js"
import { checkFollowing } from "./chats/following.js"
import { checkFrameworks } from "./chats/frameworks.js"
import { checkManual } from "./chats/manual.js"
import { checkMessages } from "./chats/messages.js"
import { checkRefusals } from "./chats/refusals.js"
import { checkReloads } from "./chats/reloads.js"
import { checkSeeds } from "./chats/seeds.js"
import { checkTurns } from "./chats/turns.js"
import { pass } from "./common.js"
import { startContainer, TOKEN } from "./servers.js"

const { url } = await startContainer()
const options = { url, token: TOKEN }
await Promise.all([checkBasics, checkTurns, checkReloads, checkSeeds].map((checks) => checks(options)))
const groups = [checkDeletion, checkFrameworks, checkManual, checkMessages, checkRefusals]
await Promise.all([...groups.map((checks) => checks(options)), checkWithoutListing()])
// Alone, because it hides the page of the whole process.
await checkFollowing(options)
await pass()
