// Reads a whole stream several times and prints the median rate, and that of the first read. Arguments: URL, expected
// bytes, times, and the client: `fetch` with its default headers, or `http`, which accepts no compression.
import assert from "node:assert/strict";
import { once } from "node:events";
import { get } from "node:http";

const [url, expected, times, client] = process.argv.slice(2);

async function byFetch(page) {
  const response = await fetch(page);
  assert.equal(response.status, 200);
  let bytes = 0;
  for await (const chunk of response.body) bytes += chunk.length;
  return [bytes, Object.fromEntries(response.headers)];
}

async function byHttp(page) {
  const [response] = await once(get(page), "response");
  assert.equal(response.statusCode, 200);
  let bytes = 0;
  await once(
    response.on("data", (chunk) => (bytes += chunk.length)),
    "end",
  );
  return [bytes, response.headers];
}

async function readAll() {
  let total = 0;
  let headers = { "stream-next-offset": "-1" };
  while (!headers["stream-up-to-date"]) {
    let bytes;
    [bytes, headers] = await { fetch: byFetch, http: byHttp }[client](`${url}?offset=${headers["stream-next-offset"]}`);
    // The brackets of a JSON array take the place of one comma.
    total += headers["content-type"] === "application/json" ? bytes - 1 : bytes;
  }
  return total;
}

// Loads the client's code.
if (client === "fetch") await fetch(url, { method: "HEAD" });

const rates = [];
while (rates.length < Number(times)) {
  const start = performance.now();
  const bytes = await readAll();
  // A server may put white space between messages.
  assert.ok(bytes >= expected && bytes <= expected * (client === "fetch" ? 1.01 : 1), `read ${bytes} bytes`);
  rates.push(expected / (performance.now() - start) / 1000);
}
const [first] = rates;
console.log(JSON.stringify({ mb_per_s: rates.sort((a, b) => a - b)[rates.length >> 1], first_mb_per_s: first }));
