// The requests that change a stream. Each checks its success, because a wrong URL can respond 200 to anything.

import { badResponse, hasCode, HeadwaterError, invalidArgument, type ResponseHeaders } from "./errors.js"
import type { Call, Http, Sender, Success } from "./http.js"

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

type Extras = Pick<Call, "headers" | "signal" | "patience" | "isAwaited">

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

/** After a 301 or 302, `fetch` repeats a POST as a GET, whose 200 must not count as an acknowledgement. */
function isAcknowledgement({ status, headers }: Success): boolean {
  return status === 204 || headers.has("producer-seq")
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
  const response = await http.send({ action, method: "POST", path, body, ...extras, headers })
  if (!isAcknowledgement(response)) throw badResponse(action)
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
  const recorded = closeReason(response.headers)
  if (!isAcknowledgement(response) || recorded === undefined) throw badResponse(action)
  return recorded
}

export async function head(http: Http, path: string, extras: Extras = {}): Promise<ResponseHeaders> {
  return (await http.send({ ...extras, action: `check ${path}`, method: "HEAD", path })).headers
}
