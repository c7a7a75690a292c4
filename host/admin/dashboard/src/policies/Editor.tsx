import { useRef } from "preact/hooks"
import { useSession } from "../shell/session"
import { Action } from "../ui/action"
import { Badge } from "../ui/status"
import type { Draft } from "./drafts"

interface Props {
  draft: Draft | undefined
  /** The text without a draft. */
  initial: string
  /** The `settings.version` of the active policy. */
  version: number
  example: string | undefined
  isRejected: boolean
  isAccepted: boolean
  /** `undefined` discards the draft. */
  onChange: (draft: Draft | undefined) => void
}

/** Whatever typing changes is below the text, so that the text stays in place. */
export function Editor({ draft, initial, version, example, isRejected, isAccepted, onChange }: Props) {
  const { isOperator } = useSession()
  const numbers = useRef<HTMLPreElement>(null)
  const current = draft ?? { text: initial, version, replaced: [] }
  const { text, replaced } = current
  const [restorable, ...older] = replaced
  const ownText = draft && text !== example ? [text] : []
  const edit = (text: string, replaced: string[]) =>
    onChange(text === initial && replaced.length === 0 ? undefined : { ...current, text, replaced })
  return (
    <section class="editor" aria-label="Configuration">
      <h3>Configuration</h3>
      <div class="numbered">
        <pre ref={numbers} aria-hidden="true">
          {text
            .split("\n")
            .map((_, index) => `${index + 1}\n`)
            .join("")}
        </pre>
        <textarea
          aria-label="Configuration text"
          aria-invalid={isRejected}
          placeholder="Empty. The policy defines the format."
          rows={12}
          wrap="off"
          spellcheck={false}
          autocapitalize="off"
          readOnly={!isOperator}
          value={text}
          onInput={(event) => edit(event.currentTarget.value, replaced)}
          onScroll={(event) => numbers.current?.scrollTo({ top: event.currentTarget.scrollTop })}
        />
      </div>
      <div class="row">
        {example !== undefined && example !== text && (
          <Action onClick={() => edit(example, [...ownText, ...replaced])}>Use example</Action>
        )}
        {restorable !== undefined && (
          <Action onClick={() => edit(restorable, [...older, ...ownText])}>Restore draft</Action>
        )}
        {draft && <Action onClick={() => onChange(undefined)}>Discard draft</Action>}
        <span class="detail grow">{text === example && "An example from your prefixes and labels. Edit it."}</span>
        {isRejected ? <Badge tone="error">Invalid</Badge> : isAccepted && <Badge tone="good">Valid</Badge>}
      </div>
    </section>
  )
}
