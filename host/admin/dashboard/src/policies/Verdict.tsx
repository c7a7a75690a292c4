import type { Rehearsal } from "../api/types"
import { Notice } from "../ui/status"
import { Message, Text } from "../ui/Text"
import { Warnings } from "./Warnings"

/** The result of a rehearsal, as `policy activate` prints it. */
export function Verdict({ rehearsal }: { rehearsal: Rehearsal }) {
  const { passed, summary, regressions, lockouts, causes, warnings, gaps, caveats } = rehearsal
  const isCutShort = !passed && regressions.length === 0
  return (
    <>
      <Notice tone={passed ? "good" : isCutShort ? "info" : "error"}>
        <strong>Rehearsal {passed ? "passed" : isCutShort ? "cut short" : "failed"}:</strong> <Text>{summary}</Text>.
        {lockouts.map((lockout) => (
          <p>
            <Message>{`It ${lockout}`}</Message>
          </p>
        ))}
        {regressions
          .flatMap(({ examples }) => examples)
          .map(({ input, reason }) => (
            <span class="detail">
              <Text>{`${input}: ${reason}`}</Text>
            </span>
          ))}
        {causes.map((cause) => (
          <p>
            <Message>{`Likely cause: ${cause}.`}</Message>
          </p>
        ))}
        {caveats.map((caveat) => (
          <span class="detail">
            <Message>{`${caveat}.`}</Message>
          </span>
        ))}
      </Notice>
      <Warnings texts={[...warnings, ...gaps]} />
    </>
  )
}
