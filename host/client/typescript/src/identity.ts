// Tells a proxy's 404 from a node's. Some proxies respond with 404 while the server behind them restarts.

import {
  NotRouted,
  parseJson,
  Refusal,
  type HeadwaterError,
  type ResponseHead,
  type ResponseHeaders,
} from "./errors.js"
import type { Target } from "./routes.js"

/** Every response of a node has this, unless a proxy replaces the header or a browser hides it. */
function hasMark(headers: ResponseHeaders): boolean {
  return /headwater-owner/i.test(headers.get("access-control-expose-headers") ?? "")
}

/** Whether an error has the form of a node's. */
function isProblem(headers: ResponseHeaders, body: string): boolean {
  // The response to HEAD has no content type either.
  if (body === "") return headers.has("x-request-id") && headers.has("cross-origin-resource-policy")
  if (!headers.get("content-type")?.startsWith("application/problem+json")) return false
  return typeof (Object(parseJson(body)) as { code?: unknown }).code === "string"
}

/** A signed URL stays the same server's when its signature changes. */
function withoutQuery({ base }: Target): string {
  return base.replace(/\?.*/, "")
}

/** The URLs that have identified themselves as Headwater. */
export class Identities {
  readonly #urls = new Set<string>()

  observe(target: Target, headers: ResponseHeaders): void {
    const url = withoutQuery(target)
    if (!this.#urls.has(url) && hasMark(headers)) this.#urls.add(url)
  }

  /** The error that a response other than 2xx stands for. */
  errorOf(action: string, target: Target, response: ResponseHead, body: string): HeadwaterError {
    const { status, headers } = response
    const isForeign = status === 404 && !hasMark(headers) && !isProblem(headers, body)
    if (isForeign && this.#urls.has(withoutQuery(target))) return new NotRouted(action)
    return new Refusal(action, response, body)
  }
}
