import { request } from "../api/client"
import { FAST, useRepeated } from "../api/poll"
import type { Traffic as Reading } from "../api/types"
import { bytes, compact, latency, nodeList } from "../lib/format"
import { Card } from "../ui/Card"
import { Badge } from "../ui/status"
import { Chart, type Series } from "./Chart"
import { record, type History } from "./rates"

const rate = (value: number) => compact(Math.round(value * 10) / 10)

const THROUGHPUT: Series[] = [
  { metric: "appends", label: "Appends/s", format: rate, color: "#2f81f7" },
  { metric: "requests", label: "Requests/s", format: rate, color: "#14a394", dash: [6, 6] },
  { metric: "errors", label: "Errors/s", format: rate, color: "#e5484d" },
  { metric: "appended_bytes", label: "Written", format: (value) => `${bytes(value)}/s` },
]
const LATENCY: Series[] = [
  { metric: "p50", label: "p50", format: latency, color: "#2f81f7" },
  { metric: "p99", label: "p99", format: latency, color: "#9868f0" },
]

/** Outlives the view, so that the charts keep their past. */
let history: History | undefined

async function load(signal: AbortSignal): Promise<History> {
  const reading = await request<Reading>("GET", "traffic", undefined, signal)
  history = record(history, reading, Date.now() / 1000)
  return history
}

export function Traffic() {
  const traffic = useRepeated("traffic", load, FAST)
  const samples = traffic.data?.samples ?? []
  const missing = traffic.data?.reading.missing_nodes ?? []
  const partial = missing.length > 0 && (
    <Badge tone="warning" title={`No response from ${nodeList(missing)}`}>
      Without {missing.length > 3 ? `${missing.length} nodes` : nodeList(missing)}
    </Badge>
  )
  return (
    <div class="split">
      <Card title="Throughput" source={traffic} actions={partial}>
        <Chart samples={samples} series={THROUGHPUT} formatAxis={compact} minTop={1} />
      </Card>
      <Card title="Append latency" source={traffic} actions={partial}>
        <Chart samples={samples} series={LATENCY} formatAxis={latency} minTop={0.001} />
      </Card>
    </div>
  )
}
