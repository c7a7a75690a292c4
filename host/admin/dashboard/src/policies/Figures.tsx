import type { PlacementFigures } from "../api/types"
import { count, percent } from "../lib/format"

/** The figures that `headwater policy simulate` charts. They take their room before they are known. */
export function Figures({ figures }: { figures: PlacementFigures | undefined }) {
  const forwarded = figures?.forwarded ?? null
  const basis = forwarded === null ? "streams" : "load"
  return (
    <dl class="figures">
      <div title={`How far the node with the most ${basis} per slot is above the mean`}>
        <dt>Imbalance by {basis}</dt>
        <dd>{figures ? percent(figures.imbalance) : "–"}</dd>
      </div>
      <div title="The share of appends that clients send to a node other than the owner">
        <dt>Forwarded</dt>
        <dd>{!figures ? "–" : forwarded === null ? "No appends" : percent(forwarded)}</dd>
      </div>
      <div title="The streams that change their owner to get here">
        <dt>Moves</dt>
        <dd>{figures ? count(figures.moves) : "–"}</dd>
      </div>
    </dl>
  )
}
