import type { Outage } from "../api/types"
import { count, percent, plural } from "../lib/format"
import { Notice } from "../ui/status"
import { Table } from "../ui/Table"
import { Text } from "../ui/Text"

const MAX_REASONS = 3

/** One row for the loss of each node and each zone. */
export function Outages({ outages }: { outages: Outage[] }) {
  return (
    <Table label="Outages" columns={["Loss of", "Streams without a node", "Busiest survivor"]}>
      {outages.map((outage) => (
        <tr>
          <td>
            <Text>{outage.lost}</Text>
          </td>
          <td>
            {count(outage.stranded)} of {count(outage.streams)}
          </td>
          <td>{busiestSurvivor(outage)}</td>
        </tr>
      ))}
    </Table>
  )
}

function busiestSurvivor({ survivors, busiest, loses_quorum }: Outage): string {
  if (survivors.length === 0) return "No node is left"
  const text = busiest ? `Node ${busiest.node} with ${percent(busiest.share)}` : "None"
  return loses_quorum ? `${text}, but the quorum is lost` : text
}

/** Omits an outage that leaves no node, because no policy could do better. */
export function OutageWarnings({ outages }: { outages: Outage[] }) {
  const harmful = outages.filter(({ stranded, fallbacks, survivors }) => stranded + fallbacks > 0 && survivors.length)
  return (
    <>
      {harmful.map((outage) => (
        <Notice tone="warning">
          <Text>{harm(outage)}</Text>
          <Reasons outage={outage} />
        </Notice>
      ))}
    </>
  )
}

function harm({ lost, streams, stranded, fallbacks }: Outage): string {
  const total = plural(streams, "stream")
  return stranded > 0
    ? `The loss of ${lost} would leave ${count(stranded)} of ${total} without a node.`
    : `After the loss of ${lost}, the policy would fail on ${count(fallbacks)} of ${total}.`
}

/** One stranded stream for each of the first reasons. */
export function Reasons({ outage: { examples } }: { outage: Outage }) {
  const distinct = examples.filter(
    ({ reason }, index) => examples.findIndex((other) => other.reason === reason) === index,
  )
  return (
    <>
      {distinct.slice(0, MAX_REASONS).map(({ input, reason }) => (
        <span class="detail">
          <Text>{`${input}: ${reason}`}</Text>
        </span>
      ))}
    </>
  )
}

export function ProbationWarning({ outages }: { outages: Outage[] }) {
  const lost = outages.filter((outage) => outage.ends_probation).map((outage) => outage.lost)
  if (lost.length === 0) return null
  return (
    <Notice tone="warning">
      The loss or restart of <Text>{lost.join(" or ")}</Text> would end the probation. The cluster would roll back, and
      place streams on nodes that this policy forbids.
    </Notice>
  )
}
