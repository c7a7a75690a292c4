// The fields of the admin API that the page reads. host/admin-api defines and documents them.

/** A string of digits if a number would round it. A key of this type must be listed in json.ts. */
export type NodeId = number | string

export interface Access {
  role: "operator" | "reader" | "manager"
}

export interface Problem {
  code: string
  severity: "error" | "warning"
  node: NodeId | null
  message: string
  remedy: string
  stale: boolean
}

export interface Cluster {
  cluster: string
  node: NodeId
  leader: NodeId | null
  quorum: boolean
  stale: boolean
  term: number
  voters: NodeId[]
  streams: { total: number; opened: number }
  transfers: number
  policy: { name: string; fallbacks: number }
}

export interface Node {
  id: NodeId
  address: string | null
  slots: number
  labels: Record<string, string>
  draining: boolean
  state: string
  departed: boolean
  assigned: number
  load: { appends: number; bytes: number; memory: number } | null
  set_aside: { grade: string; message: string; since: number } | null
  drain: { done: boolean; left: number; cannot_move: { reason: string; streams: number }[] } | null
}

export interface NodeTraffic {
  id: NodeId
  time: number
  requests: number
  errors: number
  appends: number
  appended_bytes: number
  append_latency: number[]
}

export interface Traffic {
  latency_bounds: number[]
  nodes: NodeTraffic[]
  missing_nodes: NodeId[]
}

export interface TrafficHistory {
  latency_bounds: number[]
  readings: { age: number; nodes: NodeTraffic[] }[]
}

export interface TrafficRates {
  appends: number
  bytes: number
  read_bytes: number
  readers: number
}

export interface TrafficSum {
  streams: number
  rates: TrafficRates
  forwarded: number | null
}

export interface Top {
  window_seconds: number
  total: TrafficSum
  nodes: { id: NodeId; total: TrafficSum }[]
  prefixes: { prefix: string; owners: NodeId[]; total: TrafficSum }[]
  streams: {
    name: string
    owner: NodeId | null
    rates: TrafficRates
    forwarded: number | null
    via: { node: NodeId }[]
  }[]
  missing_nodes: NodeId[]
}

export interface Events {
  since: number
  events: { id: number; time: number; kind: string; message: string }[]
}

export interface Move {
  stream: string
  from: NodeId
  to: NodeId
  reason: string | null
}

export interface RebalancePlan {
  id: string
  planned: number
  moves: Move[]
  blocked: number
}

export interface RebalanceProgress {
  running: boolean
  planned: number
  done: number
  failed: Record<string, number>
}

export interface Stream {
  name: string
  id: number
  content_type: string
  ownership: string
  owner: NodeId | null
  last_owner: NodeId | null
  start: number
  end: number
  /** Only in the response for one stream. */
  tail?: number | null
  retention: { age: string | null; bytes: number | null }
  ttl_seconds: number | null
  expires_at: string | null
  eof: boolean
  close_reason: string | null
  close_after_seconds: number | null
  hold?: string
  damaged: boolean
  transfer: { source: NodeId; target: NodeId } | null
  waits_for: string | null
}

export interface StreamPage {
  streams: Stream[]
  next: string | null
}

export interface PrefixUsage {
  prefix: string
  streams: number
  bytes: number
  quota: Record<"streams" | "bytes" | "live_readers" | "request_rate" | "byte_rate", number | null> | null
}

export interface UsageReport {
  total: PrefixUsage
  segments: PrefixUsage[]
  next: string | null
  max_age_seconds: number
}

export interface Decision {
  node: NodeId | null
  trigger: string
  by: string
  reason: string | null
  policy: string
}

export interface PlacementEvent {
  index: number
  at_ms: number
  from: NodeId | null
  decision: Decision
}

export interface Explanation {
  stream: Stream
  /** Absent from the response of an earlier release. */
  labels?: Record<string, string>
  chosen: PlacementEvent | null
  history: PlacementEvent[]
  now: Decision | null
  violation: string | null
}

export interface StoredMessage {
  offset: string
  size: number
  data: string
}

/** The response to a tail request with a `limit`. */
export interface TailPage {
  content_type: string
  skipped: boolean
  next_offset: string
  closed: boolean
  page: { start_offset: string; has_earlier: boolean; has_later: boolean; messages: StoredMessage[] }
}

export interface Backlog {
  streams: number
  bytes: number
  complete: boolean
  largest: { stream: string; bytes: number; acked_offset: string }[]
}

export interface Subscription {
  root: string
  id: string
  type: string
  to: string
  status: string
  failures: number
  retry_after: number | null
  pattern: string | null
  linked_streams: number
  description: string | null
  wake: { delivered: boolean; worker: string | null } | null
  backlog: Backlog
  last_error: { message: string; at_ms: number; node: NodeId } | null
}

export interface Policy {
  name: string
  digest: string
  size: number
  version: string
  broken: string | null
  rollback_after: number | null
}

export type FailureMode = "fallback" | "refuse"

export interface AuditEntry {
  index: number
  at_ms: number
  change: string
  faults: number | null
  digest: string
  name: string
  why: string | null
  config_digest: string | null
  config_kept: boolean
  token?: { id: string; name: string | null }
}

export interface PolicyList {
  active: string
  settings: {
    version: number
    config: string
    on_failure: FailureMode
    enforced: boolean
    probation_until_ms: number | null
  }
  previous: string | null
  previous_config: string | null
  previous_on_failure: FailureMode | null
  shadow: string | null
  shadow_config: string | null
  without_effect: string | null
  policies: Policy[]
  audit: AuditEntry[]
}

/** The response to an activation or a rollback. */
export interface Activation {
  name: string
  settings: { version: number }
  lifted: string[]
  warnings: string[]
}

export interface ShippedPolicy {
  name: string
  digest: string
}

export interface PolicyFailures {
  failures: {
    id: string
    at_ms: number
    nodes: NodeId[]
    name: string
    cause: string
    message: string
    input: string
  }[]
  missing_nodes: NodeId[]
}

export interface RouteDecision {
  operation: string
  name: string
  client: string | null
  action: string
  status: number | null
  reason: string | null
  count: number
  age_seconds: number
  current: boolean
  rule_line: number | null
  rejected: string[]
}

export interface PolicyRoutes {
  decisions: RouteDecision[]
  total: number
  unmatched_rules: { line: number; path: string }[]
  caveats: string[]
}

export interface Outage {
  lost: string
  streams: number
  stranded: number
  examples: { input: string; reason: string }[]
  fallbacks: number
  survivors: { node: NodeId; streams: number }[]
  busiest: { node: NodeId; share: number } | null
  ends_probation: boolean
  loses_quorum: boolean
}

export interface DecisionChanges {
  newly_rejected: number
  newly_admitted: number
  sent_elsewhere: number
  rejected_differently: number
  unchanged: number
  details: string[]
}

export interface Evacuation {
  moving: number
  staying: number
  is_estimate: boolean
  is_automatic: boolean
}

export interface Rehearsal {
  passed: boolean
  summary: string
  remaining: number
  active_version: number
  active_nodes: { node: NodeId; slots: number; labels: Record<string, string> }[]
  on_failure: FailureMode
  evacuation: Evacuation | null
  lifted: string[]
  regressions: { kind: string; examples: { input: string; reason: string }[] }[]
  lockouts: string[]
  difference: { requests: DecisionChanges; placements: DecisionChanges } | null
  causes: string[]
  warnings: string[]
  gaps: string[]
  caveats: string[]
  outages: Outage[]
}

export interface Preview {
  rehearsal: Rehearsal | null
  outages: Outage[]
  streams: number
  evaluated: number
  groups: string[]
  nodes: { id: NodeId; slots: number; before: number[]; after: number[] }[]
  moves: number
  examples: Move[]
  blocked: number
  failures: number
  problems: string[]
  warnings: string[]
  before: PlacementFigures
  after: PlacementFigures
}

export interface PlacementFigures {
  imbalance: number
  forwarded: number | null
  moves: number
}

export interface Tally {
  judged: number
  agreed: number
  differed: Record<string, { count: number; examples: { asked: string; decided: string; candidate: string }[] }>
}

export interface ShadowClass {
  operation: string
  name: string
  client: string | null
  decided: string
  candidate: string
  count: number
  age_seconds: number
}

export interface ShadowReport {
  name?: string
  placements?: Tally
  routes?: Tally
  skipped?: number
  classes?: ShadowClass[]
  since?: { node: NodeId; age_seconds: number | null }[]
}
