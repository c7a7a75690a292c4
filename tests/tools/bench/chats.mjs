// Writes many short streams with random names, and resends refused requests. The nodes forward instead of redirecting.
// Arguments: kind, streams, streams per second (0 for no limit), connections, URLs.
// A `put` is one request. A chat is a create, a live read and an append, and is then `closed` or `abandoned`.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

const kind = process.argv[2];
const [total, rate, connections] = process.argv.slice(3, 6).map(Number);
const urls = process.argv.slice(6).map((url) => new URL(url));
const TOKEN = "x".repeat(20);
let [started, refusals, longestRefusal] = [0, 0, 0];

// Node's HTTP client would take more CPU time than the server.
class Connection {
  constructor(url) {
    this.host = url.host;
    this.socket = connect(url.port, url.hostname).setNoDelay().setEncoding("latin1");
    let received = "";
    this.socket.on("close", () => assert.fail(`${url} closed a connection`));
    this.socket.on("data", (chunk) => {
      received += chunk;
      const headEnd = received.indexOf("\r\n\r\n");
      const length = Number(/content-length: (\d+)/.exec(received)?.[1] ?? 0);
      if (headEnd >= 0 && received.length >= headEnd + 4 + length) {
        this.resolve(Number(received.slice(9, 12)));
        received = "";
      }
    });
  }

  async send(method, target, body = "", headers = "") {
    const since = performance.now();
    for (;;) {
      const response = new Promise((resolve) => (this.resolve = resolve));
      this.socket.write(
        `${method} ${target} HTTP/1.1\r\nhost: ${this.host}\r\nheadwater-follow-redirects: 0\r\n` +
          `content-type: text/plain\r\ncontent-length: ${body.length}\r\n${headers}\r\n${body}`,
      );
      const status = await response;
      if (status !== 503) return assert.ok(status < 300, `${method} ${target} failed with ${status}`);
      refusals++;
      await sleep(200);
      longestRefusal = Math.max(longestRefusal, performance.now() - since);
    }
  }
}

async function writeStreams(_, number) {
  const writer = new Connection(urls[number % urls.length]);
  const reader = kind === "put" ? null : new Connection(urls[(number + 1) % urls.length]);
  while (started++ < total) {
    if (rate > 0) await sleep(Math.max(0, start + (1000 * started) / rate - performance.now()));
    const path = `/chats/${randomUUID()}`;
    await writer.send("PUT", path, reader ? "" : TOKEN);
    if (reader) await Promise.all([reader.send("GET", `${path}?offset=-1&live=long-poll`), writer.send("POST", path, TOKEN)]);
    if (kind === "closed") await writer.send("POST", path, "", "stream-closed: true\r\n");
  }
}

const start = performance.now();
await Promise.all(Array.from({ length: connections }, writeStreams));
const seconds = (performance.now() - start) / 1000;
console.log(JSON.stringify({ rate: total / seconds, refusals, longest_refusal_s: longestRefusal / 1000 }));
process.exit(0);
