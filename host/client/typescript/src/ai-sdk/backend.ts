// The page's requests to the handler's route.

import { HeadwaterError, parseJson } from "../errors.js"
import type { RequestOptions } from "../retry.js"
import type { Message, ReplyLink } from "./route.js"
import { subjectOf } from "./subject.js"

type Resolvable<T> = T | (() => T | PromiseLike<T>)

interface Prepared {
  api?: string
  headers?: HeadersInit
  credentials?: RequestCredentials
  body: object
}

export interface BackendOptions<M> extends RequestOptions {
  /** The route of `createChatHandler`. Default: "/api/chat". */
  api?: string
  /** Headers for the backend. Headwater does not get them. */
  headers?: HeadersInit | (() => HeadersInit | Promise<HeadersInit>)
  credentials?: RequestCredentials
  /** More fields for the body of each message's request. */
  body?: Resolvable<object>
  /** Changes the request that sends a message, as in the SDK's `DefaultChatTransport`. */
  prepareSendMessagesRequest?: (request: {
    id: string
    messages: M[]
    trigger: "submit-message" | "regenerate-message"
    messageId: string | undefined
    requestMetadata: unknown
    api: string
    headers: Record<string, string>
    credentials: RequestCredentials | undefined
    body: Record<string, unknown>
  }) => Prepared | PromiseLike<Prepared>
}

export interface ChatCall {
  chatId: string
  abortSignal?: AbortSignal
  headers?: HeadersInit
  body?: object
  metadata?: unknown
}

export interface SendCall extends ChatCall {
  messages: unknown[]
  trigger: string
  messageId?: string
}

async function resolve<T>(value: Resolvable<T>): Promise<T> {
  return typeof value === "function" ? await (value as () => T)() : value
}

export function unexpected(): HeadwaterError {
  return new HeadwaterError("bad-response", "the chat's route did not return a reply. It must use createChatHandler")
}

export class Backend {
  readonly options: BackendOptions<unknown>

  constructor(options: BackendOptions<unknown>) {
    this.options = options
  }

  /** Sends the request once, because a repeated regenerate would be another turn. */
  async send(call: SendCall): Promise<ReplyLink> {
    const { chatId: id, messages, messageId } = call
    const trigger = call.trigger as "submit-message"
    const subject = JSON.stringify(subjectOf(messages as Message[], trigger, messageId))
    const usual = await this.#settings(call)
    const extra = { ...(await resolve(this.options.body)), ...call.body }
    const fields = { id, messages, trigger, messageId }
    const prepared = await this.options.prepareSendMessagesRequest?.({
      ...usual,
      ...fields,
      body: extra,
      requestMetadata: call.metadata,
    })
    const headers = new Headers(prepared?.headers ?? usual.headers)
    headers.set("content-type", "application/json")
    const body = JSON.stringify(prepared?.body ?? { ...extra, ...fields })
    const init = { method: "POST", headers, body, credentials: prepared?.credentials ?? usual.credentials }
    // The handler cannot tell from a prepared body what it asks.
    const link = await this.#fetch<ReplyLink>(prepared?.api ?? usual.api, prepared && { id, subject }, init)
    if (!link) throw unexpected()
    return link
  }

  async ask<Link = ReplyLink>(
    method: string,
    call: ChatCall,
    query?: Record<string, string>,
  ): Promise<Link | undefined> {
    const { api, headers, credentials } = await this.#settings(call)
    const init = { method, headers: new Headers(headers), credentials, signal: call.abortSignal }
    return await this.#fetch(api, { id: call.chatId, ...query }, init)
  }

  async #settings(call: ChatCall) {
    const { api = "/api/chat", credentials } = this.options
    const headers: Record<string, string> = {}
    for (const given of [await resolve(this.options.headers), call.headers]) {
      new Headers(given).forEach((value, name) => (headers[name] = value))
    }
    return { api, headers, credentials }
  }

  async #fetch<Link>(
    api: string,
    query: Record<string, string> | undefined,
    init: RequestInit,
  ): Promise<Link | undefined> {
    const send = this.options.fetch ?? fetch
    const search = query ? (api.includes("?") ? "&" : "?") + new URLSearchParams(query).toString() : ""
    const response = await send(api + search, init)
    const { status } = response
    const text = await response.text()
    if (!response.ok) {
      const message = `${String(init.method)} ${api} failed with status ${String(status)}: ${text.slice(0, 200)}`
      throw new HeadwaterError(`http-${String(status)}`, message, { status })
    }
    if (status === 204) return undefined
    const link = parseJson(text) as { url?: unknown } | undefined
    if (typeof link?.url !== "string") throw unexpected()
    return link as Link
  }
}
