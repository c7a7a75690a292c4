// Appends small messages to many streams at a steady rate, with one SSE reader each, and measures their delay.
// Arguments: base URL, streams, messages per second and stream. Prints a line once the readers are connected.
// Each line of input is a number of seconds to write for, and is answered with the result.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { MARKER, send } from "./send.mjs";

const [base, count, rate] = process.argv.slice(2);
const delays = [];
const streams = Array.from({ length: count }, (_, number) => ({ url: `${base}/s${number}`, sentAt: [] }));
for (const { url, sentAt } of streams) {
  await send("PUT", url);
  await send("POST", url, "x");
  const events = await send("GET", `${url}?offset=now&live=sse`);
  events.on("end", () => assert.fail("the server ended a live read"));
  events.on("data", (chunk) => {
    for (let at = chunk.indexOf(MARKER); at >= 0; at = chunk.indexOf(MARKER, at + 1)) {
      delays.push(performance.now() - sentAt.shift());
    }
  });
}
console.log("{}");
for await (const seconds of createInterface(process.stdin)) {
  const start = performance.now();
  const write = async ({ url, sentAt }, number) => {
    for (let turn = number / count; turn < seconds * rate; turn++) {
      await setTimeout(Math.max(0, start + (turn * 1000) / rate - performance.now()));
      sentAt.push(performance.now());
      await send("POST", url, MARKER.padStart(12, "x"));
    }
  };
  await Promise.all(streams.map(write));
  while (streams.some(({ sentAt }) => sentAt.length > 0)) await setTimeout(1);
  delays.sort((a, b) => a - b);
  const quantile = (q) => delays[Math.floor(delays.length * q)];
  console.log(JSON.stringify({ messages: delays.length, p50_ms: quantile(0.5), p99_ms: quantile(0.99) }));
  delays.length = 0;
}
process.exit(0);
