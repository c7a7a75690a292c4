import { setToken, token } from "../api/client"
import { capitalize, plural } from "../lib/format"
import { link, VIEWS, type View } from "../lib/route"
import { Icon } from "../ui/Icon"
import { Badge, type Tone } from "../ui/status"
import { useSession } from "./session"
import { ThemeToggle } from "./ThemeToggle"

export function Header({ view, isReader }: { view: View; isReader: boolean }) {
  const cluster = useSession().cluster.data
  return (
    <header class="top">
      <Brand />
      <nav aria-label="Views">
        {VIEWS.map((name) => (
          <a href={link(name)} aria-current={name === view ? "page" : undefined}>
            {capitalize(name)}
          </a>
        ))}
      </nav>
      <div class="row tools">
        {cluster && (
          <span class="muted wide" title={`Cluster ${cluster.cluster}`}>
            Served by node {cluster.node}
          </span>
        )}
        {isReader && <Badge>Read-only</Badge>}
        <Health />
        <ThemeToggle />
        {token.value !== null && (
          <button type="button" class="quiet" onClick={() => setToken(null)}>
            Sign out
          </button>
        )}
      </div>
    </header>
  )
}

export function Brand() {
  return (
    <span class="brand">
      <img src="dashboard/icon.svg" alt="" width={24} height={24} />
      Headwater
    </span>
  )
}

function Health() {
  const { data, error } = useSession().problems
  let status: [Tone, string] = ["good", "Healthy"]
  if (error) status = ["warning", "Status unknown"]
  else if (!data) return null
  else if (data.length > 0) {
    status = [data.some(({ severity }) => severity === "error") ? "error" : "warning", plural(data.length, "problem")]
  }
  const [tone, text] = status
  return (
    <a class={`badge health ${tone}`} href={link("overview")} aria-live="polite">
      <Icon name={tone} />
      {text}
    </a>
  )
}
