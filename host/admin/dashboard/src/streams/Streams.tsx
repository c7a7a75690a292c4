import { link, route } from "../lib/route"
import { useStore } from "../lib/store"
import { Icon } from "../ui/Icon"
import { Empty } from "../ui/status"
import { Details } from "./Details"
import { List } from "./List"
import { useSelected } from "./useSelected"

export function Streams() {
  const { parameters } = useStore(route)
  const [prefix, name] = [parameters.get("prefix") ?? "", parameters.get("name") ?? undefined]
  const selected = useSelected(name)
  return (
    <div class={name ? "streams selected" : "streams"}>
      <List prefix={prefix} selected={name} detailed={selected.data?.stream} />
      {name ? (
        <div class="stack">
          <a class="back" href={link("streams", { prefix })}>
            <Icon name="back" /> All streams
          </a>
          <Details key={name} name={name} source={selected} />
        </div>
      ) : (
        <div class="card placeholder">
          <Empty>Select a stream to follow or search its messages and see why it is on its node.</Empty>
        </div>
      )}
    </div>
  )
}
