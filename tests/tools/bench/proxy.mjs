// Delays and counts requests to a store on loopback. Arguments: port, the store's port, delay in milliseconds.
// `GET /counts` returns the counts by method and top-level prefix, and resets them.
// `GET /round-trips` returns the longest sequence of reads of data objects since then.
import { createServer, request } from "node:http";

const [port, storePort, delay] = process.argv.slice(2).map(Number);
let counts = {};
let roundTrips = 0;

function forward(incoming, outgoing) {
  const { method, url: path, headers } = incoming;
  const abort = () => outgoing.destroy();
  const upstream = request({ host: "127.0.0.1", port: storePort, method, path, headers }, (response) => {
    response.on("error", abort).pipe(outgoing.writeHead(response.statusCode, response.headers));
  });
  incoming.pipe(upstream.on("error", abort));
  outgoing.on("close", () => outgoing.writableFinished || upstream.destroy());
}

createServer({ keepAliveTimeout: 60_000 }, (incoming, outgoing) => {
  if (incoming.url === "/counts") {
    outgoing.end(JSON.stringify(counts));
    counts = {};
    roundTrips = 0;
    return;
  }
  if (incoming.url === "/round-trips") {
    outgoing.end(String(roundTrips));
    return;
  }
  const key = `${incoming.method}_${incoming.url.split("?")[0].split("/")[2] || "bucket"}`;
  counts[key] = (counts[key] ?? 0) + 1;
  if (key === "GET_data") {
    const number = roundTrips + 1;
    outgoing.on("finish", () => (roundTrips = Math.max(roundTrips, number)));
  }
  setTimeout(() => outgoing.destroyed || forward(incoming, outgoing), delay);
}).listen(port, "127.0.0.1");
