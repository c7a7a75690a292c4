// The requests that change a stream. Each checks its success, because a wrong URL can respond 200 to anything.

import {
  alreadyWritten,
  badResponse,
  expectGone,
  hasCode,
  HeadwaterError,
  invalidArgument,
  outcomeUnknown,
  Refusal,
  type ResponseHeaders,
} from "./errors.js"
import type { Call, Http, Sender, Success } from "./http.js"
import { isTemporary } from "./retry.js"

/**
 * Why a stream was closed: its writer finished (`completed`), somebody stopped it, its source `failed`, or its writer
 * vanished (`abandoned`).
 */
export type Reason = "completed" | "stopped" | "failed" | "abandoned"

export interface Ending {
  reason: Reason
}

export interface StreamOptions {
  /** The server closes the stream as `abandoned` after this many seconds without a sign of its writer. */
  closeAfter?: number | null
  /** The server deletes the stream after this many seconds without a read or an append. */
  ttl?: number
  /** The server deletes the stream at this time. */
  expiresAt?: Date
}

export interface Producer {
  id: string
  epoch: number
}

/** A message as JSON. */
export interface Encoded {
  text: string
  bytes: number
}

type Extras = Pick<Call, "headers" | "signal" | "patience" | "isAwaited" | "onUnknownOutcome">

export const JSON_TYPE = { "content-type": "application/json" }
/** Follows a stream's path. */
export const RENEW = "/__ds/renew"
/** A larger body gains little from a batch. */
export const LARGEST_ENTRY = 16 * 1024
/** The server's limit for a body, less the brackets of the array. */
const LARGEST_MESSAGE = 32 * 1024 * 1024 - 2

export function randomId(): string {
  // Unlike `randomUUID`, this also works on pages without HTTPS.
  const bytes = crypto.getRandomValues(new Uint8Array(16))
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("")
}

/** Has the time too, because copies of a process may share the state of their random generator. */
export function newProducerId(): string {
  return `${randomId()}-${String(Math.floor(performance.now() * 1000))}`
}

export function producerHeaders({ id, epoch }: Producer, sequence: number): Record<string, string> {
  return { "producer-id": id, "producer-epoch": String(epoch), "producer-seq": String(sequence) }
}

/** Returns undefined if the stream is open, and `otherwise` if its close has no reason. */
export function closeReason(headers: ResponseHeaders, otherwise: Reason = "completed"): Reason | undefined {
  if (headers.get("stream-closed") !== "true") return undefined
  return (headers.get("headwater-close-reason") as Reason | null) ?? otherwise
}

export function encode(path: string, message: unknown): Encoded {
  let text: string | undefined
  let cause: unknown
  try {
    text = JSON.stringify(message)
  } catch (error) {
    cause = error
  }
  if (text === undefined) {
    const problem = `a message of type ${typeof message} cannot be written as JSON`
    throw new HeadwaterError("invalid-message", `cannot append to ${path}: ${problem}`, { cause })
  }
  const bytes = /[^ -~]/.test(text) ? new TextEncoder().encode(text).length : text.length
  if (bytes > LARGEST_MESSAGE) {
    throw new HeadwaterError("too-large", `cannot append to ${path}: a message is over 32 MiB. Split it`)
  }
  return { text, bytes }
}

/** Repeats the call without the extension's header if the cluster's upgrade is not finalized. */
async function sendExtended(http: Sender, call: Call, extension: Record<string, string>): Promise<Success> {
  try {
    return await http.send({ ...call, headers: { ...call.headers, ...extension } })
  } catch (error) {
    if (!hasCode(error, "not-finalized")) throw error
    return await http.send(call)
  }
}

/** Tells a stream from a later one of the same name. Undefined if the server has no such tags. */
export function streamTag(headers: ResponseHeaders): string | undefined {
  return headers.get("headwater-stream-tag") ?? undefined
}

/** Returns undefined if the stream is missing, the token may not inspect it, or the server has no tags. */
export async function currentTag(http: Http, action: string, path: string): Promise<string | undefined> {
  try {
    return streamTag((await http.send({ action, method: "HEAD", path })).headers)
  } catch (error) {
    if (!(error instanceof Refusal) || isTemporary(error)) throw error
    return undefined
  }
}

/** The headers that keep a request, and each retry of it, from reaching a later stream of the same name. */
export function tagCondition(tag: string | undefined): Record<string, string> {
  return tag === undefined ? {} : { "if-match": tag }
}

/** Returns the stream's tag. */
export async function create(
  http: Http,
  path: string,
  options: StreamOptions,
  body?: string,
): Promise<string | undefined> {
  const { closeAfter, ttl, expiresAt } = options
  const action = `create ${path}`
  const headers: Record<string, string> = { ...JSON_TYPE }
  const extension: Record<string, string> = {}
  if (ttl !== undefined) headers["stream-ttl"] = String(ttl)
  if (headers["stream-ttl"] === "0") {
    throw invalidArgument(`cannot ${action}: a ttl of 0 would delete the stream at once. For no TTL, omit the option`)
  }
  if (expiresAt !== undefined) {
    if (!(expiresAt instanceof Date) || isNaN(expiresAt.getTime())) throw invalidArgument("expiresAt must be a Date")
    headers["stream-expires-at"] = expiresAt.toISOString()
  }
  if (closeAfter !== undefined && closeAfter !== null) {
    // A server without the extension would accept any value.
    if (!Number.isInteger(closeAfter) || closeAfter < 1) throw invalidArgument("closeAfter must be a positive integer")
    extension["headwater-close-after"] = String(closeAfter)
  }
  const response = await sendExtended(http, { action, method: "PUT", path, headers, body }, extension)
  if (!response.headers.has("stream-next-offset")) throw badResponse(action)
  return streamTag(response.headers)
}

function checkAcknowledgement({ action, path, headers: sent }: Call, { status, headers }: Success): void {
  // After a 301 or 302, `fetch` repeats a POST as a GET, whose 200 must not count as an acknowledgement.
  if (status !== 204 && !headers.has("producer-seq")) throw badResponse(action)
  // Only a copy of this process can have sent a later number, so what was stored under this one is the copy's.
  if (Number(headers.get("producer-seq")) > Number(sent?.["producer-seq"])) throw alreadyWritten(path)
}

/** The server unwraps one array, so a message that is itself an array stays one message. */
function arrayBody(messages: Encoded[]): string {
  return `[${messages.map(({ text }) => text).join(",")}]`
}

/** `extras` has the producer's headers. Returns the headers of the response. */
export async function append(
  http: Sender,
  path: string,
  messages: Encoded[],
  extras: Extras,
): Promise<ResponseHeaders> {
  const action = `append to ${path}`
  const body = arrayBody(messages)
  // V8 is many times slower at extending an object that begins with a spread.
  const headers = Object.assign({}, JSON_TYPE, extras.headers)
  const call = { action, method: "POST", path, body, ...extras, headers }
  const response = await http.send(call)
  checkAcknowledgement(call, response)
  return response.headers
}

/** Appends the `last` messages too. Returns the reason of the stream's first close, which may be another request's. */
export async function close(
  http: Sender,
  path: string,
  reason: Reason,
  extras: Extras = {},
  last: Encoded[] = [],
): Promise<Reason> {
  const body = last.length > 0 ? arrayBody(last) : undefined
  const action = body ? `append to ${path}` : `close ${path}`
  const headers = { "stream-closed": "true", ...(body ? JSON_TYPE : {}), ...extras.headers }
  const call = { ...extras, action, method: "POST", path, headers, body }
  const response = await sendExtended(http, call, reason === "completed" ? {} : { "headwater-close-reason": reason })
  checkAcknowledgement(call, response)
  const recorded = closeReason(response.headers)
  if (recorded === undefined) throw badResponse(action)
  return recorded
}

/** Closes the stream that has the name now. Returns the reason of its first close. */
export async function stop(http: Http, path: string): Promise<Reason> {
  const tag = await currentTag(http, `close ${path}`, path)
  return close(http, path, "stopped", { headers: tagCondition(tag) })
}

/** Deletes the stream that has the name now, if any. */
export async function remove(http: Http, path: string): Promise<void> {
  const action = `delete ${path}`
  const tag = await currentTag(http, action, path)
  function onUnknownOutcome(error: HeadwaterError): void {
    if (tag === undefined) throw outcomeUnknown(error, "Call `delete` again, unless another stream may have the name")
  }

  try {
    const { status } = await http.send({ action, method: "DELETE", path, headers: tagCondition(tag), onUnknownOutcome })
    if (status !== 204) throw badResponse(action)
  } catch (error) {
    expectGone(action, error)
  }
}

export async function head(http: Http, path: string, extras: Extras = {}): Promise<ResponseHeaders> {
  return (await http.send({ ...extras, action: `check ${path}`, method: "HEAD", path })).headers
}
