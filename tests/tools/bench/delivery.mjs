// Measures the time from sending an append to its arrival at each SSE reader.
// Arguments: URL for appends, URL for reads, readers. Prints a line once the readers are connected.
// Each line of input is a number of appends, and is answered with their delays.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { MARKER, send } from "./send.mjs";

const [url, readUrl, readers] = process.argv.slice(2);
const latencies = [];
let sentAt, delivered;
await send("PUT", url);
// Gives the stream an owner before a reader arrives at another node.
await send("POST", url, "x");
for (let reader = 0; reader < readers; reader++) {
  const events = await send("GET", `${readUrl}?offset=now&live=sse`);
  events.on("end", () => assert.fail("the server ended a live read"));
  events.on("data", (chunk) => {
    if (chunk.includes(MARKER) && latencies.push(performance.now() - sentAt) % readers === 0) delivered();
  });
}
console.log("{}");
for await (const appends of createInterface(process.stdin)) {
  for (let append = 0; append < appends; append++) {
    await setTimeout(5);
    const arrival = new Promise((resolve) => (delivered = resolve));
    sentAt = performance.now();
    await Promise.all([send("POST", url, MARKER.padStart(128, "x")), arrival]);
  }
  // The first fifth is a warm-up.
  const sorted = latencies.slice(latencies.length / 5).sort((a, b) => a - b);
  const quantile = (q) => sorted[Math.floor(sorted.length * q)];
  console.log(JSON.stringify({ p50_ms: quantile(0.5), p99_ms: quantile(0.99) }));
  latencies.length = 0;
}
process.exit(0);
