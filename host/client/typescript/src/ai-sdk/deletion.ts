// Deletes a chat. The record goes last, so that a repetition after a failure still finds the replies.

import type { Headwater } from "../client.js"
import { badResponse, expectGone, hasCode, invalidArgument, Refusal } from "../errors.js"
import { streamPath } from "../names.js"
import { currentTag } from "../protocol.js"
import { listReplies, recordName, REPLY_ID, TurnRecord, unlessMissing } from "./record.js"
import type { Turn } from "./route.js"

const CONCURRENT_DELETES = 16

/** One of the record's streams, with all its entries. */
interface Generation {
  name: string
  tag: string | undefined
  end: string
  entries: Partial<Turn>[]
}

/**
 * Stops a chat's replies, and deletes them and its record of turns. `prefix` is what `authorize` returns for the chat.
 * Other streams below it stay. Succeeds also if the chat does not exist.
 */
export async function deleteChat(streams: Headwater, prefix: string): Promise<void> {
  if (typeof prefix !== "string" || prefix === "") {
    throw invalidArgument("cannot delete the chat: pass the prefix that `authorize` returns for it")
  }
  const record = new TurnRecord(streams, prefix, {})

  for (;;) {
    // Readers take a stop as an ending, but a missing stream as an error.
    await record.read()
    await record.stopAll(undefined)

    const generations = await readGenerations(streams, record.prefix)
    const entries = generations.flatMap((generation) => generation.entries)
    const listed = await listReplies(streams, record.prefix)
    await deleteReplies(streams, record.prefix, [...entries, ...listed])
    if (!(await deleteRecord(streams, generations))) continue

    // A reader of the record may have created its first reply again.
    const unconfirmed = entries.filter((entry) => entry.unconfirmed)
    await deleteReplies(streams, record.prefix, unconfirmed)
    return
  }
}

async function readGenerations(streams: Headwater, prefix: string): Promise<Generation[]> {
  const generations: Generation[] = []
  for (;;) {
    const name = recordName(prefix, generations.length)
    try {
      const tag = await currentTag(streams.http, `delete ${name}`, streamPath(name))
      const history = await streams.history<Partial<Turn>>(name)
      generations.push({ name, tag, end: history.offset, entries: history.messages })
    } catch (error) {
      expectGone(`delete ${name}`, error)
      return generations
    }
  }
}

async function deleteReplies(streams: Headwater, prefix: string, entries: Partial<Turn>[]): Promise<void> {
  const named = new Set(entries.flatMap(({ reply = "", running = [] }) => [reply, ...running]))
  const replies = [...named].filter((reply) => REPLY_ID.test(reply))
  while (replies.length > 0) {
    await Promise.all(replies.splice(0, CONCURRENT_DELETES).map((reply) => streams.delete(prefix + reply)))
  }
}

/** Returns false if the record has changed since it was read. It may then name another reply. */
async function deleteRecord(streams: Headwater, generations: Generation[]): Promise<boolean> {
  // A reader stops at the first generation that is missing.
  for (const { name, tag, end } of [...generations].reverse()) {
    const path = streamPath(name)
    const action = `delete ${path}`
    try {
      const { status } = await streams.http.send({
        action,
        method: "DELETE",
        path,
        headers: { "if-match": `"${end}"` },
      })
      if (status !== 204) throw badResponse(action)
    } catch (error) {
      if (hasCode(error, "not-found", "deleted")) continue
      if (!(error instanceof Refusal) || error.status !== 412) throw error
      // An earlier attempt may have deleted the record, and a new chat have taken its name.
      if (tag !== undefined && tag !== (await currentTag(streams.http, action, path))) continue

      const current = await unlessMissing(streams.history(name, { tail: 1 }))
      if (current?.offset === end) throw error
      return false
    }
  }
  return true
}
