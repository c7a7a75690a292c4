import { SLOW, usePoll } from "../api/poll"
import type { PolicyList, ShippedPolicy } from "../api/types"
import { route } from "../lib/route"
import { useStore } from "../lib/store"
import { Pending } from "../ui/Card"
import { ActivePolicy } from "./ActivePolicy"
import { catalog } from "./catalog"
import { AuditLog, Failures } from "./History"
import { Library } from "./Library"
import { LiftedReport } from "./Lifted"
import { Routes } from "./Routes"
import { Shadow } from "./Shadow"
import { Workbench } from "./Workbench"

export function Policies() {
  const source = usePoll<PolicyList>("policies", SLOW)
  const shipped = usePoll<ShippedPolicy[]>("shipped-policies", () => null)
  const wanted = useStore(route).parameters.get("policy")
  const list = source.data
  if (!list || (!shipped.data && !shipped.error)) return <Pending source={source} />

  const entries = catalog(list, shipped.data ?? [])
  const selected =
    entries.find(({ digest }) => digest === wanted) ?? entries.find(({ digest }) => digest === list.active)
  return (
    <div class="policies">
      <div class="stack">
        <ActivePolicy list={list} source={source} />
        <Library list={list} entries={entries} selected={selected} />
      </div>
      <div class="stack">
        <LiftedReport version={list.settings.version} />
        {list.shadow !== null && <Shadow key={list.shadow} list={list} digest={list.shadow} />}
        {selected && <Workbench list={list} entry={selected} />}
        <Routes />
        <div class="split">
          <AuditLog source={source} version={list.settings.version} />
          <Failures />
        </div>
      </div>
    </div>
  )
}
