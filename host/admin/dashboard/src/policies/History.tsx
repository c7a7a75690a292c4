import { SLOW, usePoll, type Resource } from "../api/poll"
import type { AuditEntry, PolicyFailures, PolicyList } from "../api/types"
import { nodeList, plural, time } from "../lib/format"
import { Card } from "../ui/Card"
import { Badge, Empty } from "../ui/status"
import { Text } from "../ui/Text"
import { KeptConfig } from "./KeptConfig"

const CHANGES: Record<string, string> = {
  put: "Stored",
  refused: "Rejected",
  activated: "Activated",
  removed: "Removed",
  reset: "Reverted to the native rule from",
  limited: "Set the failure limit of",
  "rolled-back": "Rolled back",
  "shadow-begun": "Started shadowing",
  "shadow-ended": "Stopped shadowing",
}

function remark({ change, faults, why }: AuditEntry): string {
  if (change === "limited") return ` to ${faults ?? "none"}`
  if (faults !== null) return ` after ${plural(faults, "failure")}`
  return why === null ? "" : `: ${why}`
}

function author({ token }: AuditEntry): string {
  if (token === undefined) return ""
  return token.name === null ? ` (by token ${token.id})` : ` (by token ${token.id} ${JSON.stringify(token.name)})`
}

export function AuditLog({ source, version }: { source: Resource<PolicyList>; version: number }) {
  return (
    <Card title="Audit log" source={source}>
      <ol class="feed scroll" tabIndex={0}>
        {source.data?.audit.toReversed().map((entry) => (
          <li key={`${entry.index} ${entry.change}`}>
            <time>{time(entry.at_ms)}</time>
            <div class="grow">
              {CHANGES[entry.change] ?? entry.change} <strong>{entry.name}</strong>
              {entry.config_digest && ` with configuration ${entry.config_digest.slice(0, 12)}`}
              <Text>{remark(entry) + author(entry)}</Text>
              {entry.config_kept && <KeptConfig entry={entry} version={version} />}
            </div>
          </li>
        ))}
      </ol>
    </Card>
  )
}

export function Failures() {
  const source = usePoll<PolicyFailures>("policy-failures", SLOW)
  const { failures = [], missing_nodes: missing = [] } = source.data ?? {}
  const partial = missing.length > 0 && <Badge tone="warning">Without {plural(missing.length, "node")}</Badge>
  return (
    <Card title="Recent failures" source={source} actions={partial}>
      {failures.length === 0 ? (
        <Empty>No policy call has failed recently.</Empty>
      ) : (
        <ol class="feed scroll" tabIndex={0}>
          {failures.toReversed().map(({ id, at_ms, name, cause, nodes, message, input }) => (
            <li key={id}>
              <time>{time(at_ms)}</time>
              <div>
                <strong>{name}</strong> <Badge tone="error">{cause}</Badge> <Text>{message}</Text>
                <span class="detail">
                  <Text>{`${input}, on ${nodeList(nodes)}`}</Text>
                </span>
                <code>headwater policy log --export {id}</code>
              </div>
            </li>
          ))}
        </ol>
      )}
    </Card>
  )
}
