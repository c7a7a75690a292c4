import { change } from "../api/client"
import type { Activation, PolicyList } from "../api/types"
import { link } from "../lib/route"
import { Confirm } from "../ui/dialog"
import { Text } from "../ui/Text"
import { nameOf, NATIVE } from "./catalog"
import { ConfigDiff } from "./ConfigDiff"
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
        Streams that have moved do not return by themselves.
      </p>
      {config && (
        <figure class="listing" aria-label="Returning configuration">
          <figcaption>The configuration that returns</figcaption>
          <pre class="scroll" tabIndex={0}>
            <span>
              <Text>{config}</Text>
            </span>
          </pre>
        </figure>
      )}
      {typeof config === "string" && <ConfigDiff active={settings.config} next={config} />}
      {onFailure && previous !== NATIVE && <FailureChange active={settings.on_failure} next={onFailure} />}
    </Confirm>
  )
}
