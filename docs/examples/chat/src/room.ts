// The chat's data: one stream of messages, and one stream of words for each reply of the bot.

export const ROOM = "/chat/room"
export const PAGE_SIZE = 50

export const replyPath = (id: string) => `/chat/replies/${encodeURIComponent(id)}`

/** Something that a person wrote, or the id of a reply. */
export type Message = { time: number } & ({ author: string; text: string } | { reply: string })

/** The server checks only that an item is JSON. */
export function isMessage(item: unknown): item is Message {
  const { time, author, text, reply } = (item ?? {}) as Record<string, unknown>
  if (typeof time !== "number") return false
  return reply === undefined ? typeof author === "string" && typeof text === "string" : typeof reply === "string"
}
