// Loads a StreamDB collection and follows its changes, in each live mode.
//
// Argument: base URL of a node. Prints the collection after loading and after the changes.
import { DurableStream } from "@durable-streams/client"
import { createStateSchema } from "@durable-streams/state"
import { createStreamDB } from "@durable-streams/state/db"
import { end } from "../end.js"

const anyValue = { "~standard": { version: 1, vendor: "test", validate: (value) => ({ value }) } }
const state = createStateSchema({ parts: { schema: anyValue, type: "part", primaryKey: "id" } })

const result = {}
for (const live of ["sse", "long-poll"]) {
  const streamOptions = { url: `${process.argv[2]}/stock/${live}`, contentType: "application/json" }
  const writer = await DurableStream.create(streamOptions)
  const append = (event) => writer.append(JSON.stringify(event))
  await append(state.parts.insert({ value: { id: "bolt", count: 1 } }))
  await append(state.parts.insert({ value: { id: "nut", count: 2 } }))

  const db = createStreamDB({ streamOptions, live, state })
  const stock = () => Object.fromEntries(db.collections.parts.toArray.map((part) => [part.id, part.count]))
  await db.preload()
  const preloaded = stock()

  await append(state.parts.update({ value: { id: "bolt", count: 5 } }))
  await append(state.parts.delete({ key: "nut", headers: { txid: "last" } }))
  await db.utils.awaitTxId("last", 60_000)
  result[live] = { preloaded, live: stock() }
  db.close()
}
end(result)
