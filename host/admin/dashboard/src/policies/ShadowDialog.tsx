import { change, request } from "../api/client"
import type { PolicyList } from "../api/types"
import { Confirm } from "../ui/dialog"
import { usePlan } from "../ui/plan"
import { nameOf, type Entry } from "./catalog"
import { ConfigListing } from "./ConfigListing"

/** The policies that a shadow is compared with, and that it replaces. */
function usePolicies(initial: PolicyList) {
  const load = () => request<PolicyList>("GET", "policies")
  const { plan, verify } = usePlan(load, (list) => [list.settings.version, list.shadow, list.shadow_config], initial)
  return { list: plan ?? initial, verify }
}

export function ShadowDialog({ list: initial, entry, config }: { list: PolicyList; entry: Entry; config: string }) {
  const { list, verify } = usePolicies(initial)
  const confirm = async () => {
    await verify()
    await change("POST", "policies/shadow", { digest: entry.digest, config })
    return `Shadowing ${entry.name}.`
  }
  return (
    <Confirm title={`Shadow ${entry.name}?`} verb="Start shadowing" onConfirm={confirm}>
      <p>
        Every node runs it on live decisions and reports where it disagrees with the active policy,{" "}
        {nameOf(list, list.active)}. Its results are not applied.
      </p>
      <EndingShadow list={list} />
    </Confirm>
  )
}

export function StopShadowDialog({ list: initial }: { list: PolicyList }) {
  const { list, verify } = usePolicies(initial)
  const confirm = async () => {
    await verify()
    await change("DELETE", "policies/shadow")
    return "Stopped shadowing."
  }
  return (
    <Confirm title="Stop shadowing?" verb="Stop" disabled={list.shadow === null} onConfirm={confirm}>
      {list.shadow === null ? <p>No policy is shadowed.</p> : <EndingShadow list={list} />}
    </Confirm>
  )
}

function EndingShadow({ list }: { list: PolicyList }) {
  if (list.shadow === null) return null
  return (
    <>
      <p>This ends the shadowing of {nameOf(list, list.shadow)}, and discards its report.</p>
      {list.shadow_config && (
        <ConfigListing
          label="Shadowed configuration"
          caption="The configuration that is shadowed now"
          text={list.shadow_config}
        />
      )}
    </>
  )
}
