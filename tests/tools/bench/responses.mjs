// Writes short streams one after another, like a model's responses: create, attach an SSE reader, append tokens, close.
// Requests rotate through the URLs and follow redirects. Arguments: seconds, tokens per stream, writers, URLs.
import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:http";
import { finished } from "node:stream/promises";

const [seconds, tokens, writers] = process.argv.slice(2, 5).map(Number);
const urls = process.argv.slice(5);
// A single byte that occurs nowhere else in an event, so chunk boundaries do not matter.
const MARKER = "!";
const JSON_TYPE = { "content-type": "application/json" };
let turn = 0;

async function send(method, path, headers, body) {
  let url = urls[turn++ % urls.length] + path;
  for (;;) {
    const [response] = await once(request(url, { method, headers }).end(body), "response");
    if (response.statusCode !== 307) {
      assert.ok(response.statusCode < 300, `${method} ${url} failed with ${response.statusCode}`);
      return response;
    }
    response.resume();
    url = response.headers.location;
  }
}

async function timed(...args) {
  const start = performance.now();
  await finished((await send(...args)).resume());
  return performance.now() - start;
}

// Returns the time at which the first token arrived.
async function read(path) {
  const arrivals = [];
  const events = await send("GET", `${path}?offset=-1&live=sse`, {});
  events.setEncoding("utf8").on("data", (chunk) => {
    arrivals.push(...Array(chunk.split(MARKER).length - 1).fill(performance.now()));
  });
  await finished(events);
  assert.equal(arrivals.length, tokens, `tokens read from ${path}`);
  return arrivals[0];
}

async function write(path) {
  const appends = [];
  for (let token = 0; token < tokens; token++) {
    appends.push(await timed("POST", path, JSON_TYPE, JSON.stringify({ token, text: MARKER })));
  }
  await timed("POST", path, { "stream-closed": "true" });
  return appends.slice(1);
}

const streams = [];
const end = performance.now() + seconds * 1000;
let created = 0;

async function writeStreams() {
  while (performance.now() < end) {
    const [path, start] = [`/responses/${process.pid}-${created++}`, performance.now()];
    const create = await timed("PUT", path, { ...JSON_TYPE, "stream-ttl": "600" });
    const [arrival, appends] = await Promise.all([read(path), write(path)]);
    streams.push({ create, first: arrival - start, appends });
  }
}

await Promise.all(Array.from({ length: writers }, writeStreams));
// The first third is a warm-up.
const measured = streams.slice(streams.length / 3);
function quantile(field, q) {
  const sorted = measured.flatMap((stream) => stream[field]).sort((a, b) => a - b);
  return sorted[Math.floor(sorted.length * q)];
}
console.log(
  JSON.stringify({
    streams: measured.length,
    create_p50_ms: quantile("create", 0.5),
    first_p50_ms: quantile("first", 0.5),
    first_p99_ms: quantile("first", 0.99),
    append_p50_ms: quantile("appends", 0.5),
    append_p99_ms: quantile("appends", 0.99),
  }),
);
process.exit(0);
