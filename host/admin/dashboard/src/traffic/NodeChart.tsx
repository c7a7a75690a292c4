import { compact, rate } from "../lib/format"
import { Chart } from "../overview/Chart"
import { useHistory } from "../overview/history"
import type { Metric, Sample } from "../overview/rates"
import { Card } from "../ui/Card"

const COLORS = ["#2f81f7", "#e08a1e", "#14a394", "#9868f0", "#e5484d", "#8b949e"]

/** The nodes with the highest peaks, in the order of their ids. */
function busiest(samples: Sample[]): string[] {
  const peaks = new Map<string, number>()
  for (const [metric, value] of samples.flatMap((sample) => Object.entries(sample))) {
    if (!metric.startsWith("node")) continue
    const id = metric.slice("node".length)
    peaks.set(id, Math.max(peaks.get(id) ?? 0, Number(value)))
  }
  const ranked = [...peaks].sort((a, b) => b[1] - a[1]).map(([id]) => id)
  return ranked.slice(0, COLORS.length).sort((a, b) => Number(BigInt(a) - BigInt(b)))
}

/** Shows a rebalance or a failover as lines that part or meet. */
export function NodeChart() {
  const history = useHistory()
  const samples = history.data?.samples ?? []
  const ids = busiest(samples)
  const series = ids.map((id, index) => {
    const metric: Metric = `node${id}`
    return { metric, label: `Node ${id}`, format: rate, color: COLORS[index] }
  })
  return (
    <Card
      title="Appends per second"
      subtitle={`All streams, on up to ${COLORS.length} busiest nodes.`}
      source={history}
    >
      <Chart key={ids.join()} samples={samples} series={series} formatAxis={compact} minTop={1} />
    </Card>
  )
}
