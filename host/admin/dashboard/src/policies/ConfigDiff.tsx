import { structuredPatch } from "diff"
import { useMemo } from "preact/hooks"
import { Text } from "../ui/Text"

const terminated = (text: string) => (text === "" || text.endsWith("\n") ? text : `${text}\n`)

/** The lines that differ between the active configuration and the next one. */
export function ConfigDiff({ active, next }: { active: string; next: string }) {
  const { hunks } = useMemo(
    () => structuredPatch("", "", terminated(active), terminated(next), "", "", { context: 3 }),
    [active, next],
  )
  if (hunks.length === 0) return next === "" ? null : <p>The configuration stays the same.</p>
  return (
    <figure class="listing" aria-label="Difference">
      <figcaption>Difference from the active configuration</figcaption>
      <pre class="scroll" tabIndex={0}>
        {hunks.map(({ newStart, lines }) => (
          <>
            <span class="muted">Line {newStart}</span>
            {lines.map((line) => {
              const Tag = line.startsWith("+") ? "ins" : line.startsWith("-") ? "del" : "span"
              return (
                <Tag>
                  <Text>{line}</Text>
                </Tag>
              )
            })}
          </>
        ))}
      </pre>
    </figure>
  )
}
