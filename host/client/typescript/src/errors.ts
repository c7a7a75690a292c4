/**
 * A failed operation. `code` is the server's, or one of the client's own: `unreachable`, `bad-response`,
 * `invalid-argument`, `invalid-message`, `already-written`, `outcome-unknown` and `unsupported`.
 */
export class HeadwaterError extends Error {
  override readonly name = "HeadwaterError"
  readonly code: string
  /** The HTTP status, if the server responded with an error. */
  readonly status: number | undefined

  constructor(code: string, message: string, options: { status?: number; cause?: unknown } = {}) {
    super(message, options)
    this.code = code
    this.status = options.status
  }
}

export type ResponseHeaders = Pick<Headers, "get" | "has">

export interface ResponseHead {
  status: number
  headers: ResponseHeaders
}

/** An error response, with the headers that only this package reads. */
export class Refusal extends HeadwaterError {
  declare readonly status: number
  readonly #headers: ResponseHeaders
  readonly #isUnrouted: boolean

  constructor(action: string, response: ResponseHead, body: string) {
    const problem = parseJson(body) as { code?: unknown; detail?: unknown } | null | undefined
    const code = typeof problem?.code === "string" ? problem.code : undefined
    const detail = typeof problem?.detail === "string" ? problem.detail : `HTTP status ${String(response.status)}`
    const remedy = code === "token-missing" ? ". The client sends that header if you set its `token` option" : ""
    super(code ?? codeOfStatus(response, body), `cannot ${action}: ${detail}${remedy}`, { status: response.status })
    this.#headers = response.headers
    this.#isUnrouted = response.status === 404 && body.trim() === "404 page not found"
  }

  /** Whether this is the response of Traefik, or another program in Go, to a path without a route. */
  get isUnrouted(): boolean {
    return this.#isUnrouted
  }

  get headers(): ResponseHeaders {
    return this.#headers
  }
}

/** A proxy's 404 in place of a node's response, as during a restart. It says nothing about the stream. */
export class NotRouted extends HeadwaterError {
  constructor(action: string) {
    const problem =
      "a proxy responded with 404 in place of Headwater. Check that the server runs, and the proxy's routes"
    super("http-404", `cannot ${action}: ${problem}`, { status: 404 })
  }
}

/** For a response to HEAD, and for those of proxies and other servers. */
function codeOfStatus({ status, headers }: ResponseHead, body: string): string {
  // A web page or another API says nothing about the stream.
  const isForeign = body !== "" && /html|json/.test(headers.get("content-type") ?? "")
  if (status === 404 && !isForeign) return "not-found"
  if (status === 409 && headers.has("stream-closed")) return "closed"
  if (status === 410) return "deleted"
  if (status === 413) return "too-large"
  return `http-${String(status)}`
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof HeadwaterError && codes.includes(error.code)
}

/** Throws unless the error shows that a stream is gone. Otherwise a deletion would succeed, and leave the data. */
export function expectGone(action: string, error: unknown): void {
  if (error instanceof Refusal && error.isUnrouted) throw new NotRouted(action)
  if (!hasCode(error, "not-found", "deleted")) throw error
}

export function invalidArgument(message: string): HeadwaterError {
  return new HeadwaterError("invalid-argument", message)
}

export function alreadyWritten(path: string): HeadwaterError {
  const problem = "the stream holds another reply. Use a new name for each reply"
  return new HeadwaterError("already-written", `cannot write ${path}: ${problem}`, { status: 409 })
}

/** For a request that is not sent again, because one of its attempts may have had its effect. */
export function outcomeUnknown(cause: HeadwaterError, remedy: string): HeadwaterError {
  const message = `${cause.message}. An attempt may have taken effect. ${remedy}`
  return new HeadwaterError("outcome-unknown", message, { status: cause.status, cause })
}

export function badResponse(action: string): HeadwaterError {
  const remedy = "Check that the URL is Headwater's client address, and that the stream holds JSON"
  return new HeadwaterError("bad-response", `cannot ${action}: unexpected response. ${remedy}`)
}

/** Returns undefined if the text is not JSON. */
export function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}
