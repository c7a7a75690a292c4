import { useEffect, useState } from "preact/hooks"
import { change } from "../api/client"
import { usePoll } from "../api/poll"
import type { Node, PolicyList } from "../api/types"
import { Moves } from "../placement/Moves"
import { RebalanceStatus, useRebalance } from "../placement/Rebalance"
import { useSession } from "../shell/session"
import { Action, useTask } from "../ui/action"
import { Card } from "../ui/Card"
import { Badge, Empty, Failure } from "../ui/status"
import { Text } from "../ui/Text"
import { Actions } from "./Actions"
import { inheritsSettings, type Entry } from "./catalog"
import { Comparison } from "./Comparison"
import { useDraft } from "./drafts"
import { Editor } from "./Editor"
import { exampleRules } from "./example"
import { Outages } from "./Outages"
import { Outcome } from "./Outcome"
import { OutdatedDraft } from "./OutdatedDraft"
import { isRejection, usePreview } from "./preview"

/** Up to this many streams, a preview is cheap enough to repeat whenever one moves. Above, a rebalance repeats it ten times. */
const LIVE_PREVIEW_STREAMS = 2000

export function Workbench({ list, entry }: { list: PolicyList; entry: Entry }) {
  const { isOperator, cluster } = useSession()
  const nodes = usePoll<Node[]>("nodes").data ?? []
  const progress = useRebalance()
  const [refreshes, setRefreshes] = useState(0)

  const [draft, setDraft] = useDraft(entry.digest)
  const [clusterExample, setClusterExample] = useState<string>()
  const example = entry.name === "rules" && entry.isConfigurable ? clusterExample : undefined
  const initial = currentConfig(list, entry) ?? example ?? ""
  const config = draft?.text ?? initial
  const isActive = entry.digest === list.active && config === list.settings.config

  const isSmall = (cluster.data?.streams.total ?? Infinity) <= LIVE_PREVIEW_STREAMS
  const revision = JSON.stringify([
    [refreshes, progress?.running && Math.ceil((10 * progress.done) / progress.planned)],
    nodes.map(({ state, slots, labels }) => [state, slots, labels]),
    isSmall && [progress?.done, cluster.data?.transfers, nodes.map(({ assigned }) => assigned)],
  ])
  const canPreview = isOperator && entry.isAvailable
  // Until a shipped policy is added, a preview of the active one supplies the present placement.
  const [digest, text] = entry.isAvailable ? [entry.digest, config] : [list.active, list.settings.config]
  const preview = usePreview(isOperator ? digest : null, text, list.settings.version, revision)
  const result = preview.isCurrent && !preview.error ? preview.data : undefined
  const isRejected = entry.isConfigurable && isRejection(preview.error)

  const suggested = preview.data && nodes.length > 0 ? exampleRules(preview.data.groups, nodes) : undefined
  useEffect(() => setClusterExample(suggested), [suggested])
  useEffect(() => {
    // Once activated, a draft must not outlast a rollback.
    if (isActive && draft !== undefined) setDraft(undefined)
  }, [list.settings.version, entry.digest])

  return (
    <>
      <section class="card" aria-label="Preview">
        <header>
          <div class="grow">
            <div class="row">
              <h2 class="title">{entry.name}</h2>
              {isActive ? <Badge tone="good">Active</Badge> : <Badge>Preview</Badge>}
            </div>
            <p class="muted">
              <Text>{entry.description}</Text>
            </p>
          </div>
          <Actions
            list={list}
            entry={entry}
            config={config}
            replaces={draft?.version ?? list.settings.version}
            isActive={isActive}
            isValid={!isRejected}
            preview={result}
          />
        </header>
        <Comparison nodes={nodes} preview={preview} title={isActive ? "After a rebalance" : `With ${entry.name}`}>
          {!isOperator ? (
            <Empty>A preview requires the operator's token.</Empty>
          ) : !entry.isAvailable ? (
            <AddShipped key={entry.digest} name={entry.name} />
          ) : undefined}
        </Comparison>
        {entry.stored?.broken && <Failure error={new Error(entry.stored.broken)} />}
        <div class="split outcome">
          {entry.isConfigurable && entry.isAvailable && (
            <Editor
              key={entry.digest}
              draft={draft}
              initial={initial}
              version={list.settings.version}
              example={example}
              isRejected={isRejected}
              isAccepted={Boolean(result)}
              onChange={setDraft}
            />
          )}
          {canPreview && (
            <div class="stack">
              {draft && !isActive && draft.version !== list.settings.version && (
                <OutdatedDraft list={list} draft={draft} onChange={setDraft} />
              )}
              <Outcome preview={preview} isActive={isActive} onRefresh={() => setRefreshes(refreshes + 1)} />
            </div>
          )}
        </div>
        {isActive && <RebalanceStatus progress={progress} />}
      </section>
      {canPreview && preview.data && preview.data.moves > 0 && (
        <Card title="Streams that would move">
          <div class={result ? undefined : "outdated"}>
            <Moves moves={preview.data.examples} total={preview.data.moves} />
          </div>
        </Card>
      )}
      {canPreview && preview.data && preview.data.outages.length > 0 && (
        <Card title="Outages">
          <div class={result ? undefined : "outdated"}>
            <Outages outages={preview.data.outages} />
          </div>
        </Card>
      )}
    </>
  )
}

/** The configuration with which a policy is active or shadowed, or which it would inherit. */
function currentConfig(list: PolicyList, { name, digest, isConfigurable }: Entry): string | undefined {
  if (!isConfigurable) return undefined
  if (digest === list.shadow && digest !== list.active) return list.shadow_config ?? undefined
  return inheritsSettings(list, name) ? list.settings.config : undefined
}

function AddShipped({ name }: { name: string }) {
  const { run, busy, error } = useTask()
  return (
    <>
      <p class="muted">Add this policy to the cluster to see where it would put your streams. Nothing moves yet.</p>
      <Action primary disabled={busy} onClick={() => run(() => change("POST", `shipped-policies/${name}`))}>
        {busy ? "Compiling…" : "Add and preview"}
      </Action>
      <Failure error={error} />
    </>
  )
}
