import type { ComponentChildren } from "preact"
import { query } from "../api/client"
import { FAST, SLOW, usePoll } from "../api/poll"
import type { NodeId, Top as Ranking, TrafficSum } from "../api/types"
import { bytes, count, nodeList, percent, plural, rate } from "../lib/format"
import { link, route } from "../lib/route"
import { useStore } from "../lib/store"
import { Card } from "../ui/Card"
import { Icon } from "../ui/Icon"
import { Empty, Notice } from "../ui/status"
import { Table, type Column } from "../ui/Table"
import { Text } from "../ui/Text"
import { NodeChart } from "./NodeChart"

const FIGURES: Column[] = [
  ["Appends/s", "number"],
  ["Written", "number wide"],
  ["Read", "number wide"],
  ["Readers", "number wide"],
  ["Forwarded", "number"],
]
/** Above this many active streams, a ranking costs the nodes enough to ask less often. */
const MANY_STREAMS = 10_000

export function Top() {
  const prefix = useStore(route).parameters.get("prefix") ?? undefined
  const top = usePoll<Ranking>(`top${query({ prefix })}`, ({ total }) => (total.streams > MANY_STREAMS ? SLOW : FAST))
  const { nodes = [], prefixes = [], streams = [], missing_nodes: missing = [] } = top.data ?? {}
  return (
    <>
      {prefix && (
        <div class="row">
          <a class="row" href={link("traffic")}>
            <Icon name="back" /> All traffic
          </a>
          <strong class="mono grow">
            <Text>{prefix}</Text>
          </strong>
        </div>
      )}
      {missing.length > 0 && (
        <Notice tone="warning">These figures are incomplete: there is no report from {nodeList(missing)}.</Notice>
      )}
      <div class="split">
        <NodeChart />
        <Card title="Owners" subtitle={top.data && summarize(top.data)} source={top}>
          <Table label="Traffic by owner" columns={["Node", ["Streams", "number wide"], ...FIGURES]}>
            {nodes.map(({ id, total }) => (
              <tr key={id}>
                <th scope="row" class="nowrap">
                  Node {id}
                </th>
                <td class="number wide">{count(total.streams)}</td>
                <Figures {...total} />
              </tr>
            ))}
          </Table>
        </Card>
      </div>
      {prefixes.length > 0 && (
        <Card title="Busiest prefixes" source={top}>
          <Table
            label="Busiest prefixes"
            columns={["Prefix", ["Streams", "number wide"], ["Owners", "number wide"], ...FIGURES]}
          >
            {prefixes.map(({ prefix, owners, total }) => (
              <Row key={prefix} name={prefix} href={link("traffic", { prefix })}>
                <td class="number wide">{count(total.streams)}</td>
                <td class="number wide">{ids(owners)}</td>
                <Figures {...total} />
              </Row>
            ))}
          </Table>
        </Card>
      )}
      <Card
        title="Busiest streams"
        subtitle="Forwarded is the share of appends that reach the owner through another node, also by redirect."
        source={top}
      >
        {streams.length === 0 ? (
          <Empty>No stream has recent appends, reads or live readers.</Empty>
        ) : (
          <Table label="Busiest streams" columns={["Stream", ["Via", "number wide"], ["Owner", "number"], ...FIGURES]}>
            {streams.map(({ name, owner, via, rates, forwarded }) => (
              <Row key={name} name={name} href={link("streams", { name })}>
                <td class="number wide">{ids(via.map(({ node }) => node))}</td>
                <td class="number">{owner ?? "–"}</td>
                <Figures rates={rates} forwarded={forwarded} />
              </Row>
            ))}
          </Table>
        )}
      </Card>
    </>
  )
}

function summarize({ total: { streams, forwarded }, window_seconds }: Ranking): string {
  const share = forwarded === null ? "" : `, ${percent(forwarded)} forwarded`
  return `${plural(streams, "active stream")}${share}. Rates are ${window_seconds} s averages.`
}

function ids(nodes: NodeId[]): string {
  return nodes.length > 5 ? plural(nodes.length, "node") : nodes.join(", ") || "–"
}

function Row({ name, href, children }: { name: string; href: string; children: ComponentChildren }) {
  return (
    <tr>
      <th scope="row" class="mono ranked">
        <a href={href}>
          <Text>{name}</Text>
        </a>
      </th>
      {children}
    </tr>
  )
}

function Figures({ rates, forwarded }: Omit<TrafficSum, "streams">) {
  return (
    <>
      <td class="number">{rates.appends > 0 && rates.appends < 0.1 ? "<0.1" : rate(rates.appends)}</td>
      <td class="number wide">{bytes(rates.bytes)}/s</td>
      <td class="number wide">{bytes(rates.read_bytes)}/s</td>
      <td class="number wide">{count(rates.readers)}</td>
      <td class="number">{forwarded === null ? "–" : percent(forwarded)}</td>
    </>
  )
}
