// The request helper of the SSE benchmarks.
import assert from "node:assert/strict";
import { once } from "node:events";
import { Agent, request } from "node:http";

// A single byte that occurs nowhere else in an event, so chunk boundaries do not matter.
export const MARKER = "!";
const agent = new Agent({ keepAlive: true, maxFreeSockets: Infinity });

export async function send(method, url, body) {
  const options = { method, agent, headers: { "content-type": "text/plain" } };
  const [response] = await once(request(url, options).end(body), "response");
  assert.ok(response.statusCode < 300, `${method} failed with ${response.statusCode}`);
  return response.resume();
}
