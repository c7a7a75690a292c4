// The CPU time of concurrent appends to one stream, and of one write of the same messages, for bulk.py.
import assert from "node:assert/strict";
import { Headwater } from "../../../host/client/typescript/dist/index.js";

const [count, rounds] = process.argv.slice(3).map(Number);
const streams = new Headwater({ url: process.argv[2] });
const messages = Array.from({ length: count }, (_, number) => ({ type: "text-delta", delta: `word ${number}` }));

async function* source() {
  yield* messages;
}

async function append(name) {
  await streams.create(name);
  await Promise.all(messages.map((message) => streams.append(name, message)));
  await streams.stop(name);
}

async function cpuMilliseconds(store) {
  const name = `/typescript/${crypto.randomUUID()}`;
  const before = process.cpuUsage();
  await store(name);
  const { user, system } = process.cpuUsage(before);
  assert.deepEqual((await streams.history(name)).messages, messages);
  return (user + system) / 1000;
}

const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];
const appends = [];
const writes = [];
for (let round = 0; round < rounds; round++) {
  appends.push(await cpuMilliseconds(append));
  writes.push(await cpuMilliseconds((name) => streams.write(name, source)));
}
console.log(JSON.stringify({ append_cpu_ms: median(appends), write_cpu_ms: median(writes) }));
