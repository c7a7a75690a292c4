// Where the next attempt of a request goes, and with which credential.

import { invalidArgument } from "./errors.js"
import { baseUrl, httpUrl } from "./names.js"
import { abortable, startTimeout } from "./time.js"

/** A token or a signed URL, or a function that returns a fresh one. */
export type Credential = string | (() => string | Promise<string>)

export interface Target {
  /** The URL that the request's path is appended to. */
  base: string
  token?: string
}

export interface Route {
  target(): Promise<Target>
  /** Prefers another server from now on, if there is one. */
  avoid(target: Target): void
  /** Asks for a fresh credential before the next attempt. Returns false if there can be none. */
  renew(): boolean
}

const RENEWAL_TIMEOUT = 10

class CachedCredential {
  readonly #source: Credential
  #value: string | undefined
  #stale = false

  constructor(source: Credential) {
    this.#source = source
  }

  async get(): Promise<string> {
    if (typeof this.#source !== "function") return this.#source
    if (this.#value === undefined) {
      this.#value = await this.#source()
    } else if (this.#stale) {
      const deadline = new AbortController()
      const { cancel } = startTimeout(RENEWAL_TIMEOUT, () => deadline.abort())
      try {
        this.#value = await abortable(Promise.resolve(this.#source()), deadline.signal)
      } catch {
        // The issuer may be restarting. If the previous value no longer works, the next 401 asks again.
      }
      cancel()
      // Only now, so that a concurrent request does not repeat the refused value.
      this.#stale = false
    }
    return this.#value
  }

  renew(): boolean {
    this.#stale = true
    return typeof this.#source === "function"
  }
}

/** The nodes of a cluster. All requests use one until it fails. */
export class Nodes implements Route {
  readonly #bases: string[]
  readonly #token: CachedCredential
  #current = 0

  constructor(urls: string | readonly string[], token: Credential) {
    this.#bases = [...new Set([urls].flat().map(baseUrl))]
    this.#token = new CachedCredential(token)
    if (this.#bases.length === 0) throw invalidArgument("the list of URLs is empty")
  }

  async target(): Promise<Target> {
    const token: unknown = await this.#token.get()
    // The error of `fetch` would quote the token.
    if (typeof token !== "string" || /[^!-~]/.test(token.trim())) {
      throw invalidArgument("the token must be one word of ASCII characters")
    }
    return { base: this.#bases[this.#current] as string, token: token.trim() }
  }

  avoid(target: Target): void {
    // Concurrent requests fail together, and must move on only once.
    if (this.#bases[this.#current] === target.base) this.#current = (this.#current + 1) % this.#bases.length
  }

  renew(): boolean {
    return this.#token.renew()
  }
}

/** The URL of one stream. A fresh one may also name another node. */
export class SignedUrl implements Route {
  readonly #url: CachedCredential

  constructor(url: Credential) {
    this.#url = new CachedCredential(url)
  }

  async target(): Promise<Target> {
    return { base: httpUrl(await this.#url.get()).href }
  }

  avoid(): void {
    this.#url.renew()
  }

  renew(): boolean {
    return this.#url.renew()
  }
}
