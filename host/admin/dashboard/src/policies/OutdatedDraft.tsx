import type { PolicyList } from "../api/types"
import { Action } from "../ui/action"
import { Notice } from "../ui/status"
import { nameOf } from "./catalog"
import { ConfigDiff } from "./ConfigDiff"
import type { Draft } from "./drafts"

interface Props {
  list: PolicyList
  draft: Draft
  onChange: (draft: Draft) => void
}

/** Shows what a draft would undo of a later activation, and lets the user accept that. */
export function OutdatedDraft({ list, draft, onChange }: Props) {
  const { version, config } = list.settings
  return (
    <>
      <Notice tone="warning" action={<Action onClick={() => onChange({ ...draft, version })}>Keep draft</Action>}>
        <strong>The active policy or its configuration has changed since this draft began.</strong> Compare the draft
        with {nameOf(list, list.active)} as it is now, and keep it before you activate it.
      </Notice>
      <ConfigDiff active={config} next={draft.text} />
    </>
  )
}
