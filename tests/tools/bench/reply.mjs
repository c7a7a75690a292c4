// Takes the samples of replies.py with the TypeScript client, in the same way as reply.py.
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { Headwater } from "../../../host/client/typescript/dist/index.js";

const [rate, length, replies, stops, silentStops, neighbours, hasBatches] = process.argv.slice(4).map(Number);
const root = `/typescript/${crypto.randomUUID()}`;
const writer = new Headwater({ url: process.argv[2], batchDelay: hasBatches ? undefined : null });
const reader = new Headwater({ url: process.argv[3] });
const samples = { appends: [], firsts: [], delays: [], ends: [], writing: [], silent: [] };

async function* tokens(count) {
  const start = performance.now();
  for (let number = 0; number < count; number++) {
    const due = start + (1000 * number) / rate;
    await sleep(Math.max(0, due - performance.now()));
    yield [number, due];
  }
}

async function loneAppends(name) {
  await writer.create(name);
  await writer.append(name, "opens the stream");
  for (let count = 0; count < 20; count++) {
    await sleep(100);
    const start = performance.now();
    await writer.append(name, "token");
    samples.appends.push(performance.now() - start);
  }
}

async function wholeReply(name) {
  const reply = writer.write(name, () => tokens(length));
  await reply.created;
  const received = [];
  for await (const [number, due] of reader.read(name)) {
    samples.delays.push(performance.now() - due);
    assert.equal(number, received.length, `${name} is not exact`);
    received.push(due);
  }
  samples.ends.push(performance.now() - received.at(-1));
  await reply;
  assert.equal(received.length, length, `${name} is not exact`);
}

async function stoppedReply(name, kind, pause) {
  const start = performance.now();
  let abortedAt;
  const reply = writer.write(name, async function* (signal) {
    abortedAt = once(signal, "abort").then(() => performance.now());
    yield* tokens(kind === "silent" ? 1 : 60 * rate);
    await abortedAt;
  });
  await reply.created;
  const messages = reader.read(name)[Symbol.asyncIterator]();
  await messages.next();
  samples.firsts.push(performance.now() - start);
  await messages.return();
  await sleep(1000 * pause);
  const stoppedAt = performance.now();
  await reader.stop(name);
  samples[kind].push((await abortedAt) - stoppedAt);
  assert.equal((await reply).reason, "stopped");
}

const others = Array.from({ length: neighbours }, (_, number) => `${root}/neighbours/${number}`);
for (const name of others) await writer.write(name, () => tokens(Infinity)).created;
await loneAppends(`${root}/lone`);
for (let number = 0; number < replies; number++) await wholeReply(`${root}/whole/${number}`);
for (let number = 0; number < stops; number++) {
  await stoppedReply(`${root}/writing/${number}`, "writing", (0.1 * number) / stops);
}
for (let number = 0; number < silentStops; number++) {
  await stoppedReply(`${root}/silent/${number}`, "silent", (number + 1) / silentStops);
}
await Promise.all(others.map((name) => reader.stop(name)));
console.log(JSON.stringify(samples));
