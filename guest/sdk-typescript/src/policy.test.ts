import assert from "node:assert/strict"
import { test } from "node:test"
import { configure, place } from "./policy.js"

/** Places a stream on nodes 1 and 2 in zone eu, and 3 in zone us. */
function decide(name: string, config = "") {
  const candidates = ["eu", "eu", "us"].map((zone, i) => ({ id: i + 1, slots: 1, assigned: 0, labels: { zone } }))
  const proposer = { id: 1, labels: {} }
  return place({ name, contentType: "text/plain", trigger: "first-use", proposer, candidates }, configure(config))
}

await test("the streams of a room stay together", () => {
  assert.deepEqual(decide("/rooms/lobby/chat"), decide("/rooms/lobby/presence"))
})

await test("rooms spread over the nodes of the zone", () => {
  const verdicts = Array.from({ length: 50 }, (_, i) => decide(`/rooms/${String(i)}/chat`, '{ "zone": "eu" }'))
  assert.deepEqual(new Set(verdicts.map((verdict) => "node" in verdict && verdict.node)), new Set([1, 2]))
})

await test("a room is refused if its zone has no node", () => {
  assert.deepEqual(decide("/rooms/lobby", '{ "zone": "asia" }'), { refuse: "no node in zone asia" })
})

await test("a misspelled key is rejected", () => {
  assert.throws(() => configure('{ "zoen": "eu" }'), /unknown key "zoen"/)
})
