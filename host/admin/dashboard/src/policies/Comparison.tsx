import type { ComponentChildren } from "preact"
import type { Node, Preview } from "../api/types"
import { Columns, Legend, tallest, type Column, type Group } from "../placement/Columns"
import { Icon } from "../ui/Icon"
import { Empty } from "../ui/status"
import { Figures } from "./Figures"
import type { PreviewState } from "./preview"

interface Props {
  nodes: Node[]
  preview: PreviewState
  title: string
  /** Replaces the resulting placement. */
  children: ComponentChildren
}

/** The present and the resulting placement, side by side and on one scale. */
export function Comparison({ nodes, preview: { data, error, isCurrent }, title, children }: Props) {
  const { groups, before, after } = data ? fromPreview(data, nodes) : fromNodes(nodes)
  const top = tallest(children ? before : [...before, ...after])
  return (
    <>
      <div class="comparison">
        <figure>
          <figcaption>Now</figcaption>
          {/* The first preview has other groups, so animating towards it would overshoot. */}
          <Columns
            key={data ? "preview" : "nodes"}
            label="Present placement"
            columns={before}
            groups={groups}
            top={top}
          />
          <Figures figures={data?.before} />
        </figure>
        <Icon name="arrow" />
        <figure class="result">
          <figcaption>{title}</figcaption>
          {children || !data ? (
            <div class="placeholder">{children ?? <Empty>{error ? "No preview." : "Planning…"}</Empty>}</div>
          ) : (
            <div class={isCurrent && !error ? undefined : "outdated"}>
              <Columns label="Resulting placement" columns={after} groups={groups} top={top} />
              <Figures figures={data.after} />
            </div>
          )}
        </figure>
      </div>
      <Legend groups={groups} />
    </>
  )
}

interface Picture {
  groups: Group[]
  before: Column[]
  after: Column[]
}

function fromPreview(preview: Preview, nodes: Node[]): Picture {
  // Sorted by name, so that a group keeps its colour when sizes change.
  const names = preview.groups.toSorted()
  const order = names.map((name) => preview.groups.indexOf(name))
  const groups = names.map((name, index) => ({ name, className: `group-${index}` }))
  if (preview.nodes.some(({ before }) => before[names.length])) {
    order.push(names.length)
    groups.push({ name: "Other", className: "group-other" })
  }
  const columns = (side: "before" | "after") =>
    preview.nodes.map((node) => ({
      id: node.id,
      labels: nodes.find(({ id }) => id === node.id)?.labels,
      counts: order.map((index) => node[side][index] ?? 0),
    }))
  return { groups, before: columns("before"), after: columns("after") }
}

function fromNodes(nodes: Node[]): Picture {
  const members = nodes.filter(({ state }) => state !== "removed")
  const before = members.map(({ id, labels, assigned }) => ({ id, labels, counts: [assigned] }))
  return { groups: [{ name: "All streams", className: "group-other" }], before, after: [] }
}
