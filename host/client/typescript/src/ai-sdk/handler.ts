// The backend's half of the adapter. It keeps no state, so any instance can resume or stop any reply.

import { parseJson } from "../errors.js"
import { sleep } from "../time.js"
import type { ChatHandlerOptions, ChatTurn } from "./options.js"
import { newReplyId, REPLY_ID, TurnRecord } from "./record.js"
import type { Message, RecordLink, ReplyLink, Subject } from "./route.js"
import { subjectOf } from "./subject.js"
import { startTurn } from "./turn.js"

const CHAT_ID = /^[\w-]{1,128}$/
/** Keeps the entries of the record small. */
const LARGEST_SUBJECT = 2000
/**
 * The server may have to open the record of an idle chat. After this many seconds, the reply is created meanwhile.
 * It stays empty if the turn proves to be a repetition.
 */
const QUICK_READ = 0.02
const NO_STORE = { "cache-control": "no-store" }

function refuse(status: number, detail: string): Response {
  return new Response(detail, { status })
}

function respond(link?: ReplyLink | RecordLink): Response {
  return link ? Response.json(link, { headers: NO_STORE }) : new Response(null, { status: 204, headers: NO_STORE })
}

/** Returns the function that handles GET, POST and DELETE of the route that `HeadwaterChatTransport` calls. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- The default must fit any application's `UIMessage`.
export function createChatHandler<M = any>(options: ChatHandlerOptions<M>): (request: Request) => Promise<Response> {
  return async (request) => {
    if (!["GET", "POST", "DELETE"].includes(request.method)) {
      return new Response(null, { status: 405, headers: { allow: "GET, POST, DELETE" } })
    }
    const query = new URL(request.url).searchParams
    const isPost = request.method === "POST"
    const body = isPost ? await readBody(request) : {}
    const chatId = isPost && !query.has("subject") ? body?.id : query.get("id")
    if (!body || typeof chatId !== "string" || !CHAT_ID.test(chatId)) {
      return refuse(400, "the request needs a chat id of 1 to 128 letters, digits, - and _. A body must be JSON")
    }
    // An application may trust `body.id`, so it must be the one that is authorized.
    if (body.id !== undefined && body.id !== chatId) return refuse(400, "the id in the body must be that of the chat")
    const granted = await options.authorize(request, chatId)
    if (!granted) return refuse(403, "you have no access to this chat")
    const record = new TurnRecord(options.streams, granted, options)
    if (isPost) return await send(options, record, { chatId, request, body }, query.get("subject"))

    const reply = query.get("reply") ?? undefined
    if (reply !== undefined && !REPLY_ID.test(reply)) return refuse(400, "the id of the reply is invalid")
    if (request.method === "DELETE") {
      await record.read()
      await record.stopAll(reply)
      return respond()
    }
    return query.has("follow") ? await follow(options, record) : await resume(options, record, reply)
  }
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null
}

async function readBody(request: Request): Promise<Record<string, unknown> | undefined> {
  // Another site's page cannot send this type without a CORS preflight.
  if (!request.headers.get("content-type")?.startsWith("application/json")) return undefined
  const body: unknown = await request.json().catch(() => undefined)
  return isObject(body) ? body : undefined
}

/** Takes only the known fields, because the result becomes part of an entry of the record. */
function parseSubject(text: string): Subject | undefined {
  const { question, after, continues, count, digest, regenerate } = Object(parseJson(text)) as Subject
  return Number.isInteger(digest) ? { question, after, continues, count, digest, regenerate } : undefined
}

function sign<M>({ streams, expiresIn }: ChatHandlerOptions<M>, name: string): Promise<string> {
  return streams.signUrl(name, { expiresIn })
}

async function send<M>(
  options: ChatHandlerOptions<M>,
  record: TurnRecord,
  fields: Pick<ChatTurn<M>, "chatId" | "request" | "body">,
  described: string | null,
): Promise<Response> {
  const { body } = fields
  let messages = body.messages
  if (isObject(body.message)) messages ??= [body.message]
  if (described !== null) messages ??= []
  if (!Array.isArray(messages) || messages.includes(null)) return refuse(400, "the body needs a list of messages")
  const subject =
    described === null ? subjectOf(messages as Message[], body.trigger, body.messageId) : parseSubject(described)
  if (!subject || JSON.stringify(subject).length > LARGEST_SUBJECT) {
    return refuse(400, "the ids of the messages are invalid or too long. Use at most 500 characters for each")
  }

  const reply = newReplyId()
  const answered = record.read().then(() => record.findAnswered(subject))
  // Signing comes first, so that its failure leaves no model running.
  const [url, known] = await Promise.all([
    sign(options, record.prefix + reply),
    Promise.race([answered, sleep(QUICK_READ, undefined)]),
  ])
  const turn =
    known || (await startTurn(options, record, answered, { ...fields, messages: messages as M[], subject, reply }))
  if (turn.reply === reply) return respond({ reply, url, turn })
  return respond({ reply: turn.reply, url: await sign(options, record.prefix + turn.reply), turn, repeated: true })
}

async function resume<M>(options: ChatHandlerOptions<M>, record: TurnRecord, reply?: string): Promise<Response> {
  if (reply === undefined) await record.read()
  const found = reply === undefined ? await record.current() : { reply, state: await record.stateOf(reply) }
  if (!found || found.state === "expired") return respond()
  const reason = found.state === "running" ? undefined : found.state
  const url = await sign(options, record.prefix + found.reply)
  return respond({ reply: found.reply, url, turn: found.turn, ended: reason !== undefined, reason })
}

async function follow<M>(options: ChatHandlerOptions<M>, record: TurnRecord): Promise<Response> {
  if (!options.follow) return refuse(400, "cannot follow the chat: set `follow: true` in createChatHandler")
  await record.read()
  await record.create()
  const [url, current] = await Promise.all([sign(options, record.name), record.current()])
  return respond({ url, offset: record.start, current: current?.turn?.number ?? 0 })
}
