// Random actions in two tabs, with two backends. A seed fixes the actions and their pauses, but not the network's timing.
import assert from "node:assert/strict"
import { createHash } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { check, eventually, range } from "../common.js"
import { textOf } from "./sdk.js"
import { Site } from "./site.js"

const { HEADWATER_CHAT_SEED, HEADWATER_TEST_LONG } = process.env
const SEEDS = HEADWATER_CHAT_SEED ? [HEADWATER_CHAT_SEED] : range(HEADWATER_TEST_LONG ? 100 : 4)
const WEIGHTS = { send: 3, regenerate: 1, approve: 3, stop: 1, reload: 2, kill: 1, refuse: 1, delete: 1 }
const ACTIONS = Object.entries(WEIGHTS).flatMap(([action, weight]) => Array(weight).fill(action))

/** Returns a function that picks one of its arguments. */
function picker(seed) {
  let count = 0
  return (...choices) =>
    choices[createHash("sha256").update(`${seed} ${count++}`).digest().readUInt32BE() % choices.length]
}

async function speak(run, pick) {
  for (let words = pick(1, 3, 12); words > 0; words--) run.say(await sleep(10, pick("a", "b", "c")))
  run.end(pick(undefined, "pay", "pay", "locate"))
}

const view = (tab) => tab.messages.map((message) => `${message.id} ${textOf(message)}`)

async function isLastTurnAccepted({ streams, prefix }) {
  const turns = (await streams.history(`${prefix}@headwater-turns-0`)).messages
  const last = turns.toSorted((a, b) => a.number - b.number).at(-1)
  if (!last || last.opening) return last !== undefined
  // A deletion may have taken the reply of a turn that was admitted after it.
  const reply = await streams.history(prefix + last.reply).catch(({ code }) => assert.equal(code, "not-found"))
  return reply?.messages.length > 0
}

async function play(options, prefix, seed) {
  const pick = picker(seed)
  const onRun = (run) => void speak(run, picker(`${seed} ${site.runs.length}`))
  const site = new Site(options, prefix, { follow: true, stopPrevious: true, closeAfter: 2, onRun })
  const tabs = [open(), open()]
  const log = []
  let refusedSteps = 0

  function open() {
    async function noting(url, init) {
      const response = await site.fetch(url, init)
      if (init.method === "POST") tab.isRefused = response.status === 403
      return response
    }
    const tab = site.open(undefined, { fetch: noting })
    return tab
  }

  const actions = {
    send: (index) => tabs[index].ask(`question ${log.length}`),
    regenerate: (index) => void (tabs[index].lastMessage && tabs[index].regenerate()),
    approve: (index) => tabs[index].approve(pick(true, true, false)),
    stop: (index) => tabs[index].stopReply().catch((error) => assert.equal(error.status, 403)),
    kill: (index) => site.kill(index),
    refuse: () => (refusedSteps = pick(2, 3, 5)),
    delete: () => site.delete(),
    async reload(index) {
      await tabs[index].close()
      tabs[index] = open()
    },
  }

  /** Returns a tab that may have a message which a backend has refused, or not stored before its kill. */
  async function findUnstored() {
    const refused = tabs.find(({ isRefused, lastMessage }) => isRefused && lastMessage)
    if (refused) return refused
    if (!log.some((entry) => entry.startsWith("kill"))) return undefined
    const isStored = await isLastTurnAccepted(site)
    return tabs.find(({ error, lastMessage }) => lastMessage && (!isStored || error?.message === "killed"))
  }

  function assertIdle() {
    assert.ok(site.isIdle && tabs.every(({ status }) => status === "ready" || status === "error"), "not at rest")
  }

  /** Whatever the tabs have done since the deletion, nothing is left. The chat then begins again under its old id. */
  async function checkDeleted() {
    await eventually(assertIdle)
    assert.doesNotMatch(await site.stored(), /"role"|"delta"/)
    await Promise.all(tabs.map((tab) => tab.close()))
    await site.idle()
    site.saved = { turn: 0, messages: [] }
    for (const index of [0, 1]) tabs[index] = open()
  }

  async function assertRest() {
    const unstored = await findUnstored()
    assertIdle()
    if (unstored && String(view(tabs[0])) !== String(view(tabs[1]))) {
      log.push("retry")
      await unstored.regenerate()
      assert.fail("a tab has tried again")
    }
    assert.deepEqual(view(tabs[0]), view(tabs[1]))
    const { messages } = tabs[0]
    assert.equal(new Set(messages.map(({ id }) => id)).size, messages.length)
    assert.doesNotMatch(messages.map(({ role }) => role).join(" "), /(^|assistant )assistant/)
    for (const { error } of tabs) assert.doesNotMatch(String(error), /UIMessageStreamError|TypeError/)
  }

  try {
    for (let step = 1; step <= 18; step++) {
      const [action, index] = [pick(...ACTIONS), pick(0, 1)]
      log.push(`${action} ${index}`)
      await actions[action](index)
      site.isRefusing = refusedSteps-- > 0
      await sleep(pick(0, 5, 30, 100, 200))
      if (step % 6 !== 0) continue

      refusedSteps = 0
      site.isRefusing = false
      if (site.isDeleted) await checkDeleted()
      await eventually(assertRest)
    }
  } catch (cause) {
    const states = JSON.stringify(tabs.map(({ status, error }) => [status, error?.message]))
    throw new Error(`HEADWATER_CHAT_SEED=${seed} failed after ${log.join(", ")}. The tabs are ${states}`, { cause })
  }
  await Promise.all(tabs.map((tab) => tab.close()))
}

export async function checkSeeds(options) {
  const seeds = SEEDS.values()
  async function playRemaining() {
    for (const seed of seeds) await check(`seed ${seed}`, (prefix) => play(options, prefix, seed))
  }
  await Promise.all(range(4).map(playRemaining))
}
