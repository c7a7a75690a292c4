// Answers messages that mention @bot with a fixed script. To use a language model, replace `generate`.

import { readFile } from "node:fs/promises"
import { setTimeout as sleep } from "node:timers/promises"
import type { Cluster } from "./cluster"
import { isMessage, PAGE_SIZE, replyPath, ROOM, type Message } from "./room"

async function* generate() {
  const script = await readFile(new URL("script.txt", import.meta.url), "utf8")
  for (const word of script.trim().split(/(?=\s)/)) {
    yield word
    await sleep(120)
  }
}

/**
 * Writes one reply at a time. A browser opens six HTTP/1.1 connections to a node, for all of its tabs together, and
 * each open stream that a page follows takes one.
 */
export async function runBot(cluster: Cluster, onReady: () => void) {
  const post = cluster.writer(ROOM)
  const { items, end } = await cluster.last(ROOM, PAGE_SIZE)
  // The previous run may have stopped in the middle of a reply.
  const previous = items.filter(isMessage).findLast((message) => "reply" in message)
  if (previous) await cluster.close(replyPath(previous.reply)).catch(console.warn)
  onReady()

  for await (const item of cluster.follow(ROOM, end)) {
    if (!isMessage(item) || "reply" in item || !/@bot\b/i.test(item.text)) continue
    const id = crypto.randomUUID()
    const path = replyPath(id)
    await cluster.create(path)
    await post({ time: Date.now(), reply: id } satisfies Message)
    const write = cluster.writer(path)
    for await (const word of generate()) await write(word)
    await cluster.close(path)
  }
}
