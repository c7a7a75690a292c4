import { recall, remember } from "../lib/storage"
import { Store } from "../lib/store"
import { parse, stringify } from "./json"

/** The admin token. It is never put in a cookie, so a request from another site cannot carry it. */
export const token = new Store(recall("sessionStorage", "token"))
/** Why the node rejected the credentials, if it did. */
export const rejection = new Store<string | null>(null)
/** Counts the changes made from this page, so that views reload after each. */
export const changes = new Store(0)

export class ApiError extends Error {
  /** `status` is 0 if there was no response. */
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message)
  }
}

export function toApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError(0, error instanceof Error ? error.message : String(error))
}

export function setToken(value: string | null) {
  remember("sessionStorage", "token", value)
  token.set(value)
  rejection.set(null)
}

type Method = "GET" | "POST" | "PUT" | "DELETE"

/** Sends a request to the admin API. A `Blob` is sent as WebAssembly and any other body as JSON. */
export async function request<T>(method: Method, path: string, body?: object, signal?: AbortSignal): Promise<T> {
  const bearer = token.value
  const headers = new Headers()
  if (bearer !== null) headers.set("authorization", `Bearer ${bearer}`)
  if (body) headers.set("content-type", body instanceof Blob ? "application/wasm" : "application/json")
  const payload = body instanceof Blob ? body : body && stringify(body)
  const response = await fetch(`admin/${path}`, { method, headers, body: payload, signal, cache: "no-store" }).catch(
    () => {
      throw new ApiError(0, "the node did not respond")
    },
  )
  if (response.ok && response.headers.get("content-type")?.startsWith("text/html")) {
    throw new ApiError(response.status, "a proxy responded instead of the node; reload the page to sign in")
  }
  if (response.ok) return parse(await response.text()) as T

  const problem = (await response.json().catch(() => null)) as { detail?: string } | null
  signal?.throwIfAborted()
  const detail = problem?.detail ?? `the request failed with status ${response.status}`
  if (response.status === 401 && bearer === token.value) rejection.set(detail)
  throw new ApiError(response.status, detail)
}

/** Sends a request that changes the cluster. */
export async function change<T>(method: Exclude<Method, "GET">, path: string, body?: object): Promise<T> {
  try {
    return await request<T>(method, path, body)
  } catch (error) {
    if (toApiError(error).status !== 0) throw error
    throw new ApiError(0, "the node did not respond; the change may still take effect")
  } finally {
    changes.set(changes.value + 1)
  }
}

export function query(parameters: Record<string, string | undefined>): string {
  const present = Object.entries(parameters).filter((entry): entry is [string, string] => Boolean(entry[1]))
  return present.length > 0 ? `?${new URLSearchParams(present).toString()}` : ""
}
