/// <reference lib="esnext.disposable" />

export interface ServerOptions {
  /** Extra flags of `headwater serve`, such as `["--long-poll", "1s"]`. */
  flags?: readonly string[]
  /** The policy that is active from the first request. */
  policy?: PolicyOptions
}

export interface PolicyOptions {
  /** The path of a component, or a shipped policy such as `"builtin:rules"`. */
  component: string
  /** The path of its configuration. */
  configFile?: string
  /** What happens when the policy fails. The default is `"fallback"`. */
  onFailure?: "fallback" | "refuse"
}

export interface Server extends AsyncDisposable {
  /** The base URL of streams, without a trailing slash. */
  readonly url: string
  /** The base URL of the admin API and the dashboard. */
  readonly adminUrl: string
  /** Returns the last 65,536 characters of the server's log. */
  log(): string
  /** Resolves when the server has exited and its data is deleted. Can be called more than once. */
  stop(): Promise<void>
}

/**
 * Starts an empty server of one node, on free loopback ports. Rejects if it fails or is not ready within a minute.
 *
 * The server does not keep this process alive. It exits and deletes its data when this process ends in any way.
 */
export function startServer(options?: ServerOptions): Promise<Server>
