// The processes of following.py. Arguments: ROLE URL STREAMS TOKENS_PER_SECOND WARM_UP SECONDS.
// Each role prints a line of JSON for each of its stages, and exits at the end of its input.
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

const ROUNDS_PER_SECOND = 50;
const [role, url] = process.argv.slice(2);
const [count, rate, warmUp, seconds] = process.argv.slice(4).map(Number);
const names = Array.from({ length: count }, (_, index) => `/replies/${index}`);
const isRedis = url.startsWith("redis:");

function report(row = {}) {
  console.log(JSON.stringify(row));
}

async function connect() {
  if (isRedis) return (await import("@redis/client")).createClient({ url }).connect();
  const { Headwater } = await import("../../../host/client/typescript/dist/index.js");
  return new Headwater({ url, batchDelay: 0 });
}

// Gives each stream a first token. After a line of input, it appends to the streams in turn.
async function feed() {
  const client = await connect();
  let sent = 0;
  function append() {
    const name = names[sent % count];
    const token = { type: "text-delta", id: "0", delta: String(Math.floor(sent++ / count)) };
    return isRedis ? client.xAdd(name, "*", { data: JSON.stringify(token) }) : client.append(name, token);
  }
  for (let first = 0; first < count; first += 50) {
    const some = names.slice(first, first + 50);
    if (!isRedis) await Promise.all(some.map((name) => client.create(name)));
    await Promise.all(some.map(append));
  }
  report();
  await once(process.stdin, "data");
  while (sent < count + rate * (warmUp + seconds)) {
    const round = Array.from({ length: Math.min(rate / ROUNDS_PER_SECOND, count) }, append);
    await Promise.all([...round, sleep(1000 / ROUNDS_PER_SECOND)]);
  }
}

// Reports when it has all first tokens, at the end of the warm-up, and at the end.
async function follow() {
  const client = await connect();
  const stages = [count, count + rate * warmUp, count + rate * (warmUp + seconds)];
  const next = new Map(names.map((name) => [name, 0]));
  let tokens = 0;
  function receive(name, { delta }) {
    assert.equal(Number(delta), next.get(name), "a stream is not exact");
    next.set(name, Number(delta) + 1);
    if (!stages.includes(++tokens)) return;
    const { user, system } = process.cpuUsage();
    report({ tokens, cpu_us: user + system });
  }

  if (!isRedis) {
    const readers = names.map(async (name) => {
      for await (const token of client.read(name)) receive(name, token);
    });
    return Promise.all(readers);
  }
  const positions = new Map(names.map((key) => [key, { key, id: "0" }]));
  while (true) {
    for (const { name, messages } of await client.xRead([...positions.values()], { BLOCK: 0 })) {
      for (const { message } of messages) receive(name, JSON.parse(message.data));
      positions.get(name).id = messages.at(-1).id;
    }
  }
}

process.stdin.on("end", () => process.exit()).resume();
await { feed, follow }[role]();
