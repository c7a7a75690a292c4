import { useLayoutEffect, useRef } from "preact/hooks"
import { setToken, token } from "../api/client"
import { Failure } from "../ui/status"
import { Brand } from "./Header"

export function SignIn({ reason }: { reason: string }) {
  const input = useRef<HTMLInputElement>(null)
  useLayoutEffect(() => input.current?.focus(), [])
  const submit = (event: Event) => {
    event.preventDefault()
    setToken(input.current?.value.trim() ?? null)
  }
  // That the token is missing needs no explanation. Any other reason does.
  const isExpected = token.value === null && reason.startsWith("missing bearer token")
  return (
    <main class="sign-in">
      <form class="card stack" onSubmit={submit}>
        <Brand />
        <h1>Sign in</h1>
        <p class="muted">
          Paste the token from <code>--admin-token-file</code>, or from <code>--admin-read-token-file</code> for
          read-only access. A node that has generated its token keeps it in the file <code>admin-token</code> of its
          data directory. Only this tab stores the token.
        </p>
        <label class="field">
          Admin token
          <input ref={input} type="password" autocomplete="off" required pattern="[ -~]*" title="ASCII characters" />
        </label>
        {!isExpected && <Failure error={new Error(reason)} />}
        <button type="submit" class="primary">
          Sign in
        </button>
      </form>
    </main>
  )
}
