// Reads the history of a JSON stream with the official TypeScript client, which resends `params` with each request.
//
// Argument: the URL of a closed stream. Prints the results as a line of JSON.
import { stream } from "@durable-streams/client"

const [url] = process.argv.slice(2)

// Each append needs a request of its own.
const open = (params, live) => stream({ url, live, params: { ...params, "max-bytes": "1" }, warnOnHttp: false })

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
  older: await (await open({ tail: "2", before }, false)).json(),
  since: await (await open({ since: "2000-01-01T02:00:00+02:00" }, false)).json(),
}
console.log(JSON.stringify(result))
