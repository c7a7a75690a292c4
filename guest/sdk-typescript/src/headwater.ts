// The Headwater policy SDK. The types at the top are its reference. The rest adapts them to the WIT interfaces.

/** A policy. Its functions must depend only on their arguments: there is no I/O, clock or randomness. */
export interface Policy<Config> {
  name: string
  version: string
  /** One sentence. */
  summary: string
  /** Optional inputs. Each one makes calls slower. */
  needs?: { labels?: boolean; load?: boolean; traffic?: boolean; request?: boolean }
  /** The request headers that `route` reads. Names are case-insensitive. Requires `needs.request`. */
  headers?: string[]
  /** The keys of the stream labels that `place` and `route` read, or a function that names them. */
  labelKeys?: LabelKeys | ((config: Config) => LabelKeys)
  /** Parses the text of `--config`, which is empty by default. Throw to reject it. Runs before each placement. */
  configure: (text: string) => Config
  /** Names a stream's group: whole segments at the start of its name. The host keeps a group on one node. */
  group?: (name: string, config: Config) => string | undefined
  /** Chooses the owner of a stream, or of its whole group. */
  place: (input: Placement, config: Config) => Verdict
  /** Decides where a request goes. The default is `toOwner`. */
  route?: (input: Routing, config: Config) => Decision
  /** Says what the configuration cannot do on these nodes. The operator sees this when activating it. */
  warnings?: (nodes: Pick<Candidate, "id" | "slots" | "labels">[], config: Config) => string[]
  /** Describes the configuration, which was parsed from `text`, for checks, rehearsals and caching. */
  report?: (config: Config, text: string) => Report
  /** The index in the report's `placements` of the rule that places a stream. */
  placementRule?: (stream: Pick<Placement, "name" | "streamLabels">, config: Config) => number | undefined
  /** Whether a change of load can make `place` prefer another node for an open stream. The default is true. */
  loadMovesStreams?: (config: Config) => boolean
}

/** Up to 64 keys each. */
export interface LabelKeys {
  place?: string[]
  route?: string[]
}

/** A stream that needs an owner. */
export interface Placement {
  /** The percent-encoded URL path. */
  name: string
  contentType: string
  /** `check` asks whether the only candidate may serve the stream. Anything but a refusal permits that. */
  trigger: "first-use" | "failover" | "revival" | "drain" | "shutdown" | "rebalance" | "check"
  /** The node that asks. It need not be a candidate. */
  proposer: { id: number; labels: Labels }
  /** The current or last owner. */
  previous?: number
  /** The nodes that can take the stream, sorted by id. Never empty. */
  candidates: Candidate[]
  /** Those of `labelKeys.place` that the stream has. Present if there are such keys. */
  streamLabels?: Labels
  /** Present if the policy has `group` or `needs.traffic`. */
  context?: Context
}

/** Those of a node are empty without `needs.labels`. */
export type Labels = Partial<Record<string, string>>

export interface Candidate {
  id: number
  /** Capacity weight, at least 1. */
  slots: number
  /** Streams placed or open on the node. */
  assigned: number
  labels: Labels
  /** The latest report, with `needs.load`. Appends and bytes are per second. */
  load?: { appends: number; bytes: number; open: number; memory: number; placedSince: number }
}

export interface Context {
  /** The request that causes a first use. */
  cause: "read" | "write" | "unknown"
  /** The stream's traffic, with `needs.traffic`, in a drain or rebalance. */
  traffic?: Traffic
  /** The stream's group. `home` is the node with most of its streams. */
  group?: { prefix: string; streams: number; home?: number; traffic?: Traffic }
  /** All live nodes. `groups` and `load` leave out this stream and its group. */
  nodes: { id: number; labels: Labels; groups: number; load?: Rates }[]
}

export interface Traffic {
  total: Rates
  /** By the node that clients sent it to. */
  via: { node: number; rates: Rates }[]
}

/** Appends and bytes per second, and live readers. */
export interface Rates {
  appends: number
  bytes: number
  readers: number
}

/**
 * Without a `node`, the candidate with the fewest streams per slot is chosen. After a refusal, clients get 503 with
 * its text. `headwater explain` shows the reason.
 */
export type Verdict = { node?: number; reason: string } | { refuse: string }

/** A request, with this node's view of the stream, which may be stale. */
export interface Routing {
  here: number
  operation: "create" | "append" | "read" | "tail" | "inspect" | "delete"
  state: "unregistered" | "unplaced" | "placed" | "opened" | "transferring" | "closed"
  /** The owner, or the target of a transfer. */
  owner?: number
  /** Present with `needs.request`. An IPv6 `client` is written in full, as in `fd00:0:0:0:0:0:0:1`. */
  request?: { path: string; host: string; client?: string; headers: Partial<Record<string, string>> }
  /** Those of `labelKeys.route` that the stream has. Present if there are such keys. */
  streamLabels?: Labels
}

/** `address` is one of the node's named addresses. */
export type Decision =
  "here" | { redirect: number; address?: string } | { forward: number } | { reject: 403 | 429 | 503; reason: string }

/** The rules of a configuration. Lines count from 1. A `path` is the start of names, where `*` is any segment. */
export interface Report {
  placements?: { line: number; path: string }[]
  /** The first that matches a request applies. Rehearsals make up requests for them. */
  routes?: RouteRule[]
  /** Whether `routes` show every way in which a rejection depends on the client. If not, all reads are private. */
  routesAreComplete?: boolean
  /** Rules that would not hold. They stop a deployment, but a stored configuration still loads. */
  errors?: { line: number; message: string }[]
  warnings?: { line: number; message: string }[]
}

/** Matches the requests that meet all of its conditions. */
export interface RouteRule {
  line: number
  path: string
  operations?: Routing["operation"][]
  /** Networks such as `10.0.0.0/8`, or addresses. */
  clients?: string[]
  /** Each is met by a stream that has the label with one of the values. */
  when?: { key: string; values: string[] }[]
  rejects: boolean
  /** The named address that it redirects to. */
  address?: string
}

/** Redirects to the owner, and serves the request here if there is none. */
export function toOwner({ here, owner }: Routing): Decision {
  return owner === undefined || owner === here ? "here" : { redirect: owner }
}

/** A stable, well-mixed 32-bit hash. Use it in place of random numbers. */
export function hash(text: string, seed = 0): number {
  let state = seed ^ 0x811c9dc5
  for (let i = 0; i < text.length; i++) state = Math.imul(state ^ text.charCodeAt(i), 0x01000193)
  state = Math.imul(state ^ (state >>> 16), 0x85ebca6b)
  state = Math.imul(state ^ (state >>> 13), 0xc2b2ae35)
  return (state ^ (state >>> 16)) >>> 0
}

/** Returns the interfaces of the component. Make the result the default export of the package's `main`. */
export function definePolicy<Config>(policy: Policy<Config>) {
  const { name, version, summary, needs = {}, headers = [], configure, group, place, route = toOwner } = policy
  let config: Config
  let context: Context | undefined
  let streamLabels: Labels | undefined

  function routeRequest(node: bigint, operation: Routing["operation"], ownership: WitOwnership, given?: WitRequest) {
    const { tag: state, val } = ownership
    const owner = state === "closed" ? undefined : maybe(typeof val === "object" ? val.target : val, Number)
    const request = maybe(given, liftRequest)
    return lowerDecision(route({ here: Number(node), operation, state, owner, request, streamLabels }, config))
  }

  return {
    about: { describe: () => ({ name, version, summary, needs }) },
    configuration: {
      prepare(text: string) {
        configure(text)
        const fields = { path: true, host: true, client: true }
        return { data: encode(text), usesRequest: needs.request ?? false, fields, headers }
      },
      load(data: Uint8Array) {
        config = configure(decode(data))
      },
    },
    inputs: {
      wants: () => ({ traffic: needs.traffic ?? false, groups: group !== undefined }),
      groupOf: (stream: string) => group?.(stream, config),
      setContext(given: Wit<Context>) {
        context = liftContext(given)
      },
      warnings: (nodes: Wit<Candidate>[]) => policy.warnings?.(nodes.map(liftNode), config) ?? [],
    },
    streamLabels: {
      wants(text: string) {
        const { labelKeys = {} } = policy
        const keys = typeof labelKeys === "function" ? labelKeys(configure(text)) : labelKeys
        return { place: keys.place ?? [], route: keys.route ?? [] }
      },
      setLabels(given: WitLabels) {
        streamLabels = liftLabels(given)
      },
    },
    reporting: {
      getReport: (text: string) => lowerReport(policy.report?.(configure(text), text) ?? {}),
      loadMovesStreams: (text: string) => policy.loadMovesStreams?.(configure(text)) ?? true,
      placementRuleOf(stream: string, labels: WitLabels) {
        return policy.placementRule?.({ name: stream, streamLabels: liftLabels(labels) }, config)
      },
    },
    placement: {
      place(subject: WitSubject, nodes: Wit<Candidate>[]) {
        const { name, contentType, trigger } = subject
        const proposer = { id: Number(subject.proposer), labels: liftLabels(subject.proposerLabels) }
        const [previous, candidates] = [maybe(subject.previous, Number), nodes.map(liftCandidate)]
        const input = { name, contentType, trigger, proposer, previous, candidates, streamLabels, context }
        return lowerVerdict(place(input, config))
      },
    },
    routing: { route: routeRequest, routeRequest },
  }
}

/** A record as the bindings pass it: labels are a list, and 64-bit integers are bigints. */
type Wit<T> = { [K in keyof T]: K extends "labels" ? WitLabels : K extends Integer ? bigint : Wit<T[K]> }
type Integer = "id" | "node" | "home" | "previous" | "assigned" | "streams" | "groups"
type WitLabels = { key: string; value: string }[]
type WitSubject = Wit<Omit<Placement, "proposer" | "candidates">> & { proposer: bigint; proposerLabels: WitLabels }

interface WitOwnership {
  tag: Routing["state"]
  val?: bigint | { target: bigint }
}

interface WitRequest {
  path: string
  host: string
  client?: { tag: "v4"; val: number } | { tag: "v6"; val: [bigint, bigint] }
  headers: { name: string; value: string }[]
}

function maybe<T, U>(value: T | null | undefined, convert: (value: T) => U): U | undefined {
  return value === null || value === undefined ? undefined : convert(value)
}

function liftLabels(list: WitLabels): Labels {
  const labels = Object.create(null) as Labels
  for (const { key, value } of list) labels[key] = value
  return labels
}

function liftNode({ id, slots, labels }: Wit<Candidate>) {
  // The bindings pass a large u32 as a negative number.
  return { id: Number(id), slots: slots >>> 0, labels: liftLabels(labels) }
}

function liftCandidate(candidate: Wit<Candidate>): Candidate {
  const { id, slots, labels } = liftNode(candidate)
  return { id, slots, labels, assigned: Number(candidate.assigned), load: maybe(candidate.load, liftLoad) }
}

function liftLoad<T extends object>(load: T): T {
  return Object.fromEntries(Object.entries(load).map(([key, value]) => [key, Number(value)])) as T
}

function liftContext({ cause, traffic, group, nodes }: Wit<Context>): Context {
  return {
    cause,
    traffic: maybe(traffic, liftTraffic),
    group: maybe(group, ({ prefix, streams, home, traffic }) => {
      return { prefix, streams: Number(streams), home: maybe(home, Number), traffic: maybe(traffic, liftTraffic) }
    }),
    nodes: nodes.map(({ id, labels, groups, load }) => {
      return { id: Number(id), labels: liftLabels(labels), groups: Number(groups), load: maybe(load, (rates) => rates) }
    }),
  }
}

function liftTraffic({ total, via }: Wit<Traffic>): Traffic {
  return { total, via: via.map(({ node, rates }) => ({ node: Number(node), rates })) }
}

function liftRequest({ path, host, client, headers }: WitRequest): Routing["request"] {
  const hex = (value: bigint) => BigInt.asUintN(16, value).toString(16)
  const address = maybe(client, ({ tag, val }) =>
    tag === "v4"
      ? [24, 16, 8, 0].map((bits) => (val >>> bits) & 255).join(".")
      : val.flatMap((half) => [48, 32, 16, 0].map((bits) => hex(half >> BigInt(bits)))).join(":"),
  )
  return { path, host, client: address, headers: liftHeaders(headers) }
}

/** The keys are in lower case, and any other spelling finds them too. */
function liftHeaders(headers: WitRequest["headers"]): Partial<Record<string, string>> {
  const values: Partial<Record<string | symbol, string>> = Object.fromEntries(
    headers.map(({ name, value }) => [name, value]),
  )
  const keyOf = (name: string | symbol) => (typeof name === "string" && !(name in values) ? name.toLowerCase() : name)
  return new Proxy(values, {
    get: (_, name) => values[keyOf(name)],
    has: (_, name) => keyOf(name) in values,
  })
}

function lowerReport({ placements = [], routes = [], routesAreComplete = false, errors = [], warnings = [] }: Report) {
  const lowerRule = ({ line, path, operations = [], clients = [], when = [], rejects, address }: RouteRule) => {
    return { line, path, operations, clients, when, rejects, address }
  }
  return { placements, routes: routes.map(lowerRule), routesAreComplete, errors, warnings }
}

function lowerVerdict(verdict: Verdict) {
  if ("refuse" in verdict) return { choice: { tag: "refuse" }, reason: verdict.refuse }
  const { node, reason } = verdict
  return { choice: node === undefined ? { tag: "no-preference" } : { tag: "node", val: BigInt(node) }, reason }
}

function lowerDecision(decision: Decision) {
  if (decision === "here") return { tag: "serve-here" }
  if ("forward" in decision) return { tag: "forward", val: BigInt(decision.forward) }
  if ("reject" in decision) {
    const status = { 403: "forbidden", 429: "too-many-requests", 503: "unavailable" }[decision.reject]
    return { tag: "reject", val: { status, reason: decision.reason } }
  }
  const [node, name] = [BigInt(decision.redirect), decision.address]
  return name === undefined ? { tag: "redirect", val: node } : { tag: "redirect-to", val: { node, name } }
}

// Every placement decodes the configuration, so native functions must do that work. QuickJS has no TextDecoder, and
// its fastest way from bytes to a string is atob, which is limited to Latin-1. The last byte names the encoding.
const UTF_16 = 0
const LATIN_1 = 1

type Base64Bytes = Uint8Array & { toBase64: () => string }

function encode(text: string): Uint8Array {
  const units = Uint16Array.from({ length: text.length }, (_, i) => text.charCodeAt(i))
  // Both encodings have this size, because the fuel limit of `load` grows with it.
  const data = new Uint8Array(units.byteLength + 1)
  // Unit tests may run on a version of Node without toBase64.
  const encoding = "toBase64" in Uint8Array.prototype && !/[\u0100-\uffff]/.test(text) ? LATIN_1 : UTF_16
  data.set(encoding === LATIN_1 ? units : new Uint8Array(units.buffer))
  data[units.byteLength] = encoding
  return data
}

function decode(data: Uint8Array): string {
  const length = (data.length - 1) / 2
  if (data.at(-1) === LATIN_1) return globalThis.atob((data.subarray(0, length) as Base64Bytes).toBase64())
  const units = new Uint16Array(data.buffer, data.byteOffset, length)
  let text = ""
  for (let i = 0; i < length; i += 1024) {
    // Spread syntax would use an iterator, which takes four times the fuel.
    text += Reflect.apply(String.fromCharCode, undefined, units.subarray(i, i + 1024)) as string
  }
  return text
}
