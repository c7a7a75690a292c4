// The processes of backends.py. Arguments: ROLE URL REPLIES TOKENS_PER_SECOND WARM_UP SECONDS.
// Each role prints a line of JSON for each of its stages, and exits at the end of its input.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { monitorEventLoopDelay } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";

const LAG_INTERVAL_MS = 10;
const [role, url] = process.argv.slice(2);
const [replies, rate, warmUp, seconds] = process.argv.slice(4).map(Number);
const tokens = rate * (warmUp + seconds);
const names = Array.from({ length: replies }, (_, reply) => `/replies/${reply}`);
let produced = 0;

// Milliseconds on a clock that all processes share.
function now() {
  return Number(process.hrtime.bigint()) / 1e6;
}

function report(row = {}) {
  console.log(JSON.stringify(row));
}

async function connectToRedis() {
  const { createClient } = await import("@redis/client");
  return createClient({ url }).connect();
}

// Each token has the time at which it is due, so that a client that holds up its source gains nothing.
async function* model(reply, started) {
  const start = await started;
  for (let number = 0; number < tokens; number++) {
    const due = start + ((number + reply / replies) * 1000) / rate;
    const wait = due - now();
    if (wait > 0) await sleep(Math.ceil(wait));
    produced++;
    yield { type: "text-delta", id: "0", delta: `<${number} ${due.toFixed(1)}>` };
  }
}

async function writeToRedis(started) {
  const client = await connectToRedis();
  return names.map(async (name, reply) => {
    // A slow flush must not hold up the model. The one connection keeps the order.
    for await (const token of model(reply, started)) void client.xAdd(name, "*", { data: JSON.stringify(token) });
    await client.xAdd(name, "*", { end: "1" });
  });
}

async function writeToHeadwater(started) {
  const { Headwater } = await import("../../../host/client/typescript/dist/index.js");
  const streams = new Headwater({ url });
  const writes = names.map((name, reply) => streams.write(name, () => model(reply, started)));
  await Promise.all(writes.map((reply) => reply.created));
  return writes;
}

// The backend. Its models start at the first line of input.
async function write() {
  const started = once(process.stdin, "data").then(now);
  const writes = await (url.startsWith("redis:") ? writeToRedis(started) : writeToHeadwater(started));
  report();
  await started;
  await sleep(1000 * warmUp);
  const before = produced;
  const lag = monitorEventLoopDelay({ resolution: LAG_INTERVAL_MS });
  lag.enable();
  report();
  await Promise.all(writes);
  report({ tokens: produced - before, lag_ms: Math.max(0, lag.mean / 1e6 - LAG_INTERVAL_MS) });
}

// Browsers cannot read from Redis, so this sends its entries on as server-sent events.
async function relay() {
  const server = http.createServer(async (request, response) => {
    const client = await connectToRedis();
    const position = { key: request.url.split("?")[0], id: "0" };
    response.writeHead(200, { "content-type": "text/event-stream" }).flushHeaders();
    while (true) {
      const [{ messages }] = await client.xRead(position, { BLOCK: 0 });
      response.write(messages.map(({ id, message }) => `id:${id}\ndata:${message.data ?? ""}\n\n`).join(""));
      position.id = messages.at(-1).id;
      if ("end" in messages.at(-1).message) break;
    }
    response.end();
    client.destroy();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  report({ port: server.address().port });
}

async function follow(name, response, delays) {
  let next = 0;
  let text = "";
  response.setEncoding("utf8").on("data", (part) => {
    text += part;
    for (const [, number, due] of text.matchAll(/<(\d+) ([\d.]+)>/g)) {
      assert.equal(Number(number), next, `${name} is not exact`);
      if (next >= rate * warmUp) delays.push(now() - Number(due));
      next++;
    }
    text = text.slice(text.lastIndexOf(">") + 1);
  });
  await once(response, "end");
  assert.equal(next, tokens, `${name} is not complete`);
}

// Stands in for the browsers.
async function read() {
  const delays = [];
  const readers = [];
  for (const name of names) {
    const [response] = await once(http.get(`${url}${name}?offset=-1&live=sse`), "response");
    readers.push(follow(name, response, delays));
  }
  report();
  await Promise.all(readers);
  delays.sort((a, b) => a - b);
  report({ p50_ms: delays[Math.floor(delays.length * 0.5)], p99_ms: delays[Math.floor(delays.length * 0.99)] });
}

process.stdin.on("end", () => process.exit()).resume();
await { write, relay, read }[role]();
