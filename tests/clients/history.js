// Reads the history of a JSON stream with the official TypeScript client, which resends `params` with each request.
//
// Argument: the URL of a closed stream. Prints the results as a line of JSON.
import { stream } from "@durable-streams/client"

const [url] = process.argv.slice(2)

// Each append needs a request of its own.
const open = (params, live, offset) =>
  stream({ url, live, offset, params: { ...params, "max-bytes": "1" }, warnOnHttp: false })

// With `live: false`, the client reads only one response.
async function catchUp(params) {
  const all = []
  let response
  do {
    response = await open(params, false, response?.offset)
    all.push(...(await response.json()))
  } while (!response.upToDate)
  return all
}

async function items(response) {
  const all = []
  for await (const item of response.jsonStream()) all.push(item)
  return all
}

const newest = await open({ tail: "3" }, "long-poll")
const before = newest.headers.get("stream-offset")
const result = {
  newest: await items(newest),
  events: await items(await open({ tail: "3" }, "sse")),
  older: await catchUp({ tail: "2", before }),
  since: await catchUp({ since: "2000-01-01T02:00:00+02:00" }),
}
console.log(JSON.stringify(result))
