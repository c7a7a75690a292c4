import { useState } from "preact/hooks"
import { query, request } from "../api/client"
import type { AuditEntry } from "../api/types"
import { link } from "../lib/route"
import { Action, useTask } from "../ui/action"
import { Failure } from "../ui/status"
import { ConfigListing } from "./ConfigListing"
import { useDraft } from "./drafts"

/** The configuration of an entry of the audit log. `version` is that of the active policy. */
export function KeptConfig({ entry, version }: { entry: AuditEntry; version: number }) {
  const [text, setText] = useState<string>()
  const [draft, setDraft] = useDraft(entry.digest)
  const { run, error } = useTask()

  const load = async () => {
    const path = `policies/${entry.digest}/component${query({ config: entry.config_digest ?? undefined })}`
    setText((await request<{ config: string }>("GET", path)).config)
  }
  const edit = (text: string) => {
    setDraft({ text, version, replaced: draft ? [draft.text, ...draft.replaced] : [] })
    location.hash = link("policies", { policy: entry.digest })
    scrollTo({ top: 0 })
  }
  return (
    <details class="kept" onToggle={(event) => event.currentTarget.open && text === undefined && run(load)}>
      <summary>Show the configuration</summary>
      <Failure error={error} />
      {text !== undefined && (
        <>
          <ConfigListing label="Earlier configuration" text={text} />
          <Action onClick={() => edit(text)}>Use as draft</Action>
        </>
      )}
    </details>
  )
}
