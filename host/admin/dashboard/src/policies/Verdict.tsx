import type { DecisionChanges, Evacuation, Rehearsal } from "../api/types"
import { count, plural } from "../lib/format"
import { Notice } from "../ui/status"
import { Message, Text } from "../ui/Text"
import { Warnings } from "./Warnings"

const isLift = ({ kind }: { kind: string }) => kind === "admitted" || kind === "permitted"

/** Whether the rehearsal failed because the policy admits a request or permits a node that the active one does not. */
export const liftsRule = ({ regressions }: Rehearsal) => regressions.some(isLift)

/** The result of a rehearsal, as `policy activate` prints it. */
export function Verdict({ rehearsal, title = "Rehearsal" }: { rehearsal: Rehearsal; title?: string }) {
  const { passed, summary, regressions, lockouts, lifted, difference, causes, warnings, gaps, caveats } = rehearsal
  const isCutShort = !passed && regressions.length === 0
  const isClear = passed && warnings.length + lifted.length === 0
  return (
    <>
      <Notice
        tone={isClear ? "good" : passed && lifted.length > 0 ? "warning" : passed || isCutShort ? "info" : "error"}
      >
        <strong>
          {title} {passed ? "passed" : isCutShort ? "cut short" : "failed"}:
        </strong>{" "}
        <Text>{summary}</Text>.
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
      {rehearsal.evacuation && <Evacuating {...rehearsal.evacuation} />}
      <Warnings texts={[...warnings, ...gaps]} />
    </>
  )
}

function Evacuating({ moving, staying, is_estimate, is_automatic }: Evacuation) {
  const streams = (number: number) => `${is_estimate ? "About " : ""}${plural(number, "stream")}`
  const when = is_automatic ? "after the activation" : "in the next rebalance"
  return (
    <Notice tone={staying > 0 ? "warning" : "info"}>
      {moving > 0 && (
        <p>
          <strong>{streams(moving)} will move</strong> off forbidden nodes {when}.
        </p>
      )}
      {staying > 0 && <p>{streams(staying)} will stay on a forbidden node, because no other is permitted.</p>}
    </Notice>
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
