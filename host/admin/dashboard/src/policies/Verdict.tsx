import type { DecisionChanges, Rehearsal } from "../api/types"
import { count } from "../lib/format"
import { Notice } from "../ui/status"
import { Message, Text } from "../ui/Text"
import { Warnings } from "./Warnings"

const isLift = ({ kind }: { kind: string }) => kind === "admitted" || kind === "permitted"

/** Whether the rehearsal failed because the policy admits a request or permits a node that the active one does not. */
export const liftsRule = ({ regressions }: Rehearsal) => regressions.some(isLift)

/** The result of a rehearsal, as `policy activate` prints it. */
export function Verdict({ rehearsal }: { rehearsal: Rehearsal }) {
  const { passed, summary, regressions, lockouts, lifted, difference, causes, warnings, gaps, caveats } = rehearsal
  const isCutShort = !passed && regressions.length === 0
  const isClear = passed && warnings.length + lifted.length === 0
  return (
    <>
      <Notice
        tone={isClear ? "good" : passed && lifted.length > 0 ? "warning" : passed || isCutShort ? "info" : "error"}
      >
        <strong>Rehearsal {passed ? "passed" : isCutShort ? "cut short" : "failed"}:</strong> <Text>{summary}</Text>.
        {lockouts.map((lockout) => (
          <p>
            <Message>{`It ${lockout}`}</Message>
          </p>
        ))}
        {lifted.map((line) => (
          <p>
            <strong>Lifts a rule:</strong> <Message>{`it ${line}`}</Message>
          </p>
        ))}
        {regressions
          .filter((regression) => !isLift(regression))
          .flatMap(({ examples }) => examples)
          .map(({ input, reason }) => (
            <span class="detail">
              <Text>{`${input}: ${reason}`}</Text>
            </span>
          ))}
        {difference && <Changes name="Requests" changes={difference.requests} />}
        {difference && <Changes name="Placements of new streams" changes={difference.placements} />}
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

function Changes({ name, changes }: { name: string; changes: DecisionChanges }) {
  const kinds = ["newly_rejected", "newly_admitted", "sent_elsewhere", "rejected_differently", "unchanged"] as const
  const counts = kinds
    .filter((kind) => changes[kind] > 0)
    .map((kind) => `${count(changes[kind])} ${kind.replace("_", " ")}`)
  return (
    <p>
      {name}: {counts.join(", ") || "none tried"}.
      {changes.details.map((detail) => (
        <span class="detail">
          <Message>{`It ${detail}.`}</Message>
        </span>
      ))}
    </p>
  )
}
