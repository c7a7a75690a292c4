import { useLayoutEffect, useRef, useState } from "preact/hooks"
import uPlot from "uplot"
import { time } from "../lib/format"
import type { Metric, Sample } from "./rates"

const HEIGHT = 150
const MIN_SECONDS = 60

export interface Series {
  metric: Metric
  label: string
  format: (value: number) => string
  /** Without a colour, the series is shown as a figure but not drawn. */
  color?: string
  dash?: number[]
}

interface Props {
  samples: Sample[]
  series: Series[]
  formatAxis: (value: number) => string
  /** The least value at the top of the vertical axis. */
  minTop: number
}

/** Ignores the bounds that uPlot proposes, which span years for a single sample. */
function timeRange({ data: [times] }: uPlot): [number, number] {
  const end = times[times.length - 1] ?? Date.now() / 1000
  return [Math.min(times[0] ?? end, end - MIN_SECONDS), end]
}

/** A time series, below the figures of its latest sample or of the one under the pointer. */
export function Chart({ samples, series, formatAxis, minTop }: Props) {
  const container = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot>(null)
  const [hovered, setHovered] = useState<number | null>(null)
  const drawn = series.filter(({ color }) => color)

  useLayoutEffect(() => {
    const element = container.current
    if (!element) return undefined
    const axis: uPlot.Axis = {
      stroke: () => getComputedStyle(element).color,
      font: `11px ${getComputedStyle(element).fontFamily}`,
      ticks: { show: false },
      grid: { stroke: "#8b949e2e", width: 1 },
    }
    const options: uPlot.Options = {
      width: element.clientWidth,
      height: HEIGHT,
      padding: [8, 26, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false } },
      scales: {
        x: { range: timeRange },
        y: { range: (_, __, highest) => [0, Math.max(minTop, highest * 1.15)] },
      },
      axes: [
        {
          ...axis,
          size: 26,
          gap: 10,
          space: 110,
          grid: { show: false },
          values: (_, ticks) => ticks.map((it) => time(it * 1000)),
        },
        { ...axis, size: 54, space: 24, values: (_, ticks) => ticks.map(formatAxis) },
      ],
      series: [
        {},
        ...drawn.map(({ color = "", dash }, index) => ({
          stroke: color,
          dash,
          fill: index === 0 ? `${color}1c` : undefined,
          width: 1.75,
          points: { show: false },
        })),
      ],
      hooks: { setCursor: [({ cursor }) => setHovered(cursor.idx ?? null)] },
    }
    const chart = (plot.current = new uPlot(options, undefined, element))
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }))
    observer.observe(element)
    return () => {
      observer.disconnect()
      chart.destroy()
    }
  }, [])

  useLayoutEffect(() => {
    const values = drawn.map(({ metric }) => samples.map((sample) => sample[metric] ?? null))
    // A line that stays at zero, such as that of errors, would only distract.
    for (const line of values.slice(1)) if (!line.some(Boolean)) line.fill(null)
    plot.current?.setData([samples.map((sample) => sample.time), ...values])
  }, [samples])

  const shown = samples.at(hovered ?? -1)
  return (
    <>
      <dl class="readings">
        {series.map(({ metric, label, format, color }) => (
          <div>
            <dt>
              {color && <span class="swatch" style={{ background: color }} />}
              {label}
            </dt>
            <dd>{shown?.[metric] === undefined ? "–" : format(shown[metric])}</dd>
          </div>
        ))}
      </dl>
      <div class="chart" ref={container} aria-hidden="true" />
    </>
  )
}
