// The official TypeScript client with a bearer token. Arguments: the URL of a new stream, and the token.
import { DurableStream, stream } from "@durable-streams/client"
import { end } from "./end.js"

const [url, token] = process.argv.slice(2)
const options = { url, headers: { authorization: `Bearer ${token}` }, warnOnHttp: false }

const handle = await DurableStream.create({ ...options, contentType: "application/json" })
await handle.append("1")
const read = async (live) => {
  const response = await stream({ ...options, offset: "-1", live })
  const seen = []
  await new Promise((resolve) => {
    response.subscribeJson((batch) => {
      seen.push(...batch.items)
      if (seen.length === 2) resolve()
    })
  })
  return seen
}
const readers = [read("sse"), read("long-poll")]
await handle.append("2")
const [sse, poll] = await Promise.all(readers)
end({
  read: await (await stream({ ...options, live: false })).json(),
  sse,
  "long-poll": poll,
  anonymous: await stream({ url, live: false, warnOnHttp: false }).catch((error) => error.status),
})
