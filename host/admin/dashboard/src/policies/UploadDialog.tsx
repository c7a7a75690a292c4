import { useState } from "preact/hooks"
import { change } from "../api/client"
import { bytes } from "../lib/format"
import { link } from "../lib/route"
import { Confirm } from "../ui/dialog"

const MAX_SIZE = 8 * 1024 * 1024
const SIZE_REMEDY =
  "componentize-py and plain jco embed an interpreter that is too large. Write the policy in Rust, TypeScript or C, " +
  "and build it with `headwater policy build`"

export function UploadDialog() {
  const [file, setFile] = useState<File>()
  const [typed, setTyped] = useState<string>()
  const name = typed ?? file?.name.replace(/\.wasm$/, "").replace(/[^\w.-]/g, "-") ?? ""
  const confirm = async () => {
    if (file && file.size > MAX_SIZE)
      throw new Error(`the file has ${bytes(file.size)}, but the limit is ${bytes(MAX_SIZE)}. ${SIZE_REMEDY}`)
    const { digest } = await change<{ digest: string }>("PUT", `policies/${encodeURIComponent(name)}`, file)
    location.hash = link("policies", { policy: digest })
    return `Stored ${name}. It is not active yet.`
  }
  return (
    <Confirm title="Upload a policy" verb="Upload" disabled={!file} onConfirm={confirm}>
      <p>
        The cluster checks and stores the component. Placement does not change until you activate it. To write one, run{" "}
        <code>headwater policy new</code>.
      </p>
      <label class="field">
        Component (.wasm)
        <input type="file" accept=".wasm" onChange={(event) => setFile(event.currentTarget.files?.[0])} />
      </label>
      <label class="field">
        Name
        <input
          type="text"
          required
          pattern="[A-Za-z0-9][\w.\-]{0,63}"
          title="Up to 64 letters, digits, dots, dashes and underscores, starting with a letter or digit"
          value={name}
          onInput={(event) => setTyped(event.currentTarget.value)}
        />
      </label>
    </Confirm>
  )
}
