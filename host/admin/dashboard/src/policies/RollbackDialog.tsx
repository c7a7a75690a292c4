import { change } from "../api/client"
import type { Activation, PolicyList } from "../api/types"
import { link } from "../lib/route"
import { Confirm } from "../ui/dialog"
import { nameOf, NATIVE } from "./catalog"
import { ConfigDiff } from "./ConfigDiff"
import { ConfigListing } from "./ConfigListing"
import { FailureChange } from "./FailureChange"
import { reportLifted } from "./Lifted"

export function RollbackDialog({ list, previous }: { list: PolicyList; previous: string }) {
  const { settings, previous_config: config, previous_on_failure: onFailure } = list
  const confirm = async () => {
    const activation = await change<Activation>("POST", "policies/rollback", { replaces: settings.version })
    reportLifted(activation)
    location.hash = link("policies")
    return `The active policy is now ${activation.name}.`
  }
  return (
    <Confirm title={`Roll back ${nameOf(list, list.active)}?`} verb="Roll back" danger onConfirm={confirm}>
      <p>
        <strong>{nameOf(list, previous)}</strong> becomes active again{config === "" && ", without a configuration"}.
        Streams that have moved return only if it forbids their node, or in a rebalance.
      </p>
      {config && (
        <ConfigListing label="Returning configuration" caption="The configuration that returns" text={config} />
      )}
      {typeof config === "string" && <ConfigDiff active={settings.config} next={config} />}
      {onFailure && previous !== NATIVE && <FailureChange active={settings.on_failure} next={onFailure} />}
    </Confirm>
  )
}
