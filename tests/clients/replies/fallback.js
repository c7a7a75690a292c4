// The client without the extensions, on the reference server.
import assert from "node:assert/strict";
import { DurableStreamTestServer } from "@durable-streams/server";
import {
  check,
  counter,
  eventually,
  Headwater,
  holds,
  pass,
  range,
  readUrl,
  silentAfter,
  stored,
} from "./common.js";

const url = await new DurableStreamTestServer({ port: 0 }).start();

const methods = [];
function recorded(target, init) {
  methods.push(init.method);
  return fetch(target, init);
}
const streams = new Headwater({ url, fetch: recorded });

await check("a reply is written, followed and resumed", async (name) => {
  const messages = [[1, 2], "a\nb", { c: null }, ...range(20)];
  const reading = holds(
    readUrl(await streams.signUrl(name), { waitFor: 50 }),
    messages,
  );
  assert.deepEqual(await streams.write(name, () => messages), {
    reason: "completed",
  });
  await reading;
  const reader = streams.read(name);
  for await (const message of reader) if (message === 3) break;
  await holds(streams.read(name, { offset: reader.offset }), messages.slice(7));
  await assert.rejects(streams.write(name, assert.fail), {
    code: "already-written",
  });
});

await check("a stop reaches a silent source through HEAD", async (name) => {
  const { source, aborted } = silentAfter(["a"]);
  methods.length = 0;
  const writing = streams.write(name, source);
  await eventually(() => assert.ok(methods.includes("HEAD")));
  await streams.stop(name);
  await aborted;
  assert.deepEqual(await writing, { reason: "stopped" });
  // The server has not recorded the reason.
  await holds(streams.read(name), ["a"], "completed");
});

await check(
  "a stop reaches a writing source, and a second write does not",
  async (name) => {
    const numbers = counter();
    const writing = streams.write(name, numbers.source);
    await stored(streams, name, 3);
    await assert.rejects(
      streams.write(name, () => ["other"]),
      { code: "already-written" },
    );
    await stored(streams, name, numbers.count + 3);
    await streams.stop(name);
    assert.deepEqual(await writing, { reason: "stopped" });
    assert.ok(numbers.signal.aborted);
    const { messages } = await streams.history(name);
    assert.deepEqual(messages, range(messages.length));
  },
);

await check("a source's error closes the stream", async (name) => {
  await assert.rejects(
    streams.write(name, () => assert.fail("overloaded")),
    /overloaded/,
  );
  await holds(streams.read(name), []);
});
await pass();
