import { bytes, compact, latency, nodeList, rate } from "../lib/format"
import { Card } from "../ui/Card"
import { Badge } from "../ui/status"
import { Chart, type Series } from "./Chart"
import { useHistory } from "./history"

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

export function Traffic() {
  const traffic = useHistory()
  const samples = traffic.data?.samples ?? []
  const missing = traffic.data?.reading?.missing_nodes ?? []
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
