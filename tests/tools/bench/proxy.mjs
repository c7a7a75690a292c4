// Delays and counts requests to a store on loopback. Arguments: host, port, the store's port, delay in milliseconds.
// `GET /counts` returns the counts by method and top-level prefix, and resets them.
// `GET /round-trips` returns the longest sequence of reads of data objects since then.
// `GET /wal-reads` returns the number of reads of each WAL object since then.
// `GET /throttle/CLIENT/DELAY/LIMIT` sets the delay for an address or `all`, and the requests at a time (0: any).
// `GET /realistic` adds the latencies and errors of a real bucket, and `GET /put-times` the times of WAL PUTs.
import { createServer, request } from "node:http";

const host = process.argv[2];
const [port, storePort, delay] = process.argv.slice(3).map(Number);
const delays = { all: delay };
const waiting = [];
let limit = Infinity;
let active = 0;
let walReads = {};
let counts = {};
let roundTrips = 0;
let isRealistic = false;
let putTimes = [];

// An assumption, not a measurement: log-normal with a median of 60 ms and a p99 of 250 ms, 0.1 % stragglers of 2 to 5 s
// and 0.05 % errors.
const ERROR_RATE = 0.0005;
function realisticDelay() {
  if (Math.random() < 0.001) return 2000 + 3000 * Math.random();
  const normal = Math.sqrt(-2 * Math.log(1 - Math.random())) * Math.cos(2 * Math.PI * Math.random());
  return 60 * (250 / 60) ** (normal / 2.326);
}

function forward(incoming, outgoing) {
  const { method, url: path, headers } = incoming;
  const abort = () => outgoing.destroy();
  const upstream = request({ host: "127.0.0.1", port: storePort, method, path, headers }, (response) => {
    response.on("error", abort).pipe(outgoing.writeHead(response.statusCode, response.headers));
  });
  incoming.pipe(upstream.on("error", abort));
  outgoing.on("close", () => outgoing.writableFinished || upstream.destroy());
}

// A request holds its place only during the delay, so the speed of the store behind does not change the rate.
function admit() {
  while (active < limit && waiting.length > 0) {
    const [incoming, outgoing] = waiting.shift();
    if (outgoing.destroyed) continue;
    active += 1;
    setTimeout(() => {
      active -= 1;
      if (isRealistic && Math.random() < ERROR_RATE) outgoing.writeHead(503).end();
      else if (!outgoing.destroyed) forward(incoming, outgoing);
      admit();
    }, isRealistic ? realisticDelay() : (delays[incoming.socket.remoteAddress] ?? delays.all));
  }
}

createServer({ keepAliveTimeout: 60_000 }, (incoming, outgoing) => {
  if (incoming.url === "/counts") {
    outgoing.end(JSON.stringify(counts));
    counts = {};
    walReads = {};
    roundTrips = 0;
    return;
  }
  if (incoming.url === "/round-trips") {
    outgoing.end(String(roundTrips));
    return;
  }
  if (incoming.url === "/wal-reads") {
    outgoing.end(JSON.stringify(walReads));
    return;
  }
  if (incoming.url === "/realistic") {
    isRealistic = true;
    outgoing.end();
    return;
  }
  if (incoming.url === "/put-times") {
    outgoing.end(JSON.stringify(putTimes));
    putTimes = [];
    return;
  }
  if (incoming.url.startsWith("/throttle/")) {
    const [client, milliseconds, requests] = incoming.url.split("/").slice(2);
    delays[client] = Number(milliseconds);
    limit = Number(requests) || Infinity;
    outgoing.end();
    return;
  }
  const key = `${incoming.method}_${incoming.url.split("?")[0].split("/")[2] || "bucket"}`;
  counts[key] = (counts[key] ?? 0) + 1;
  if (key === "GET_wal") walReads[incoming.url] = (walReads[incoming.url] ?? 0) + 1;
  if (key === "PUT_wal") {
    const start = performance.now();
    outgoing.on("close", () => putTimes.push(performance.now() - start));
  }
  if (key === "GET_data") {
    const number = roundTrips + 1;
    outgoing.on("finish", () => (roundTrips = Math.max(roundTrips, number)));
  }
  waiting.push([incoming, outgoing]);
  admit();
}).listen(port, host);
