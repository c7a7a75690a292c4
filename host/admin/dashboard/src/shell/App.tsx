import { useEffect, useRef } from "preact/hooks"
import { rejection, token } from "../api/client"
import { usePoll } from "../api/poll"
import type { Access, Cluster, Problem } from "../api/types"
import { capitalize } from "../lib/format"
import { route } from "../lib/route"
import { useStore } from "../lib/store"
import { Overview } from "../overview/Overview"
import { Policies } from "../policies/Policies"
import { Streams } from "../streams/Streams"
import { Subscriptions } from "../subscriptions/Subscriptions"
import { Top } from "../traffic/Top"
import { DialogHost } from "../ui/dialog"
import { Toast } from "../ui/toast"
import { Usage } from "../usage/Usage"
import { Header } from "./Header"
import { SessionContext } from "./session"
import { SignIn } from "./SignIn"
import { StaleBanner } from "./StaleBanner"

const VIEWS = {
  overview: Overview,
  traffic: Top,
  usage: Usage,
  streams: Streams,
  subscriptions: Subscriptions,
  policies: Policies,
}

export function App() {
  const [reason, bearer] = [useStore(rejection), useStore(token)]
  return reason === null ? <Console key={bearer} /> : <SignIn reason={reason} />
}

function Console() {
  const { view } = useStore(route)
  const role = usePoll<Access>("access", () => null).data?.role
  const problems = usePoll<Problem[]>("problems")
  const cluster = usePoll<Cluster>("cluster")
  const main = useRef<HTMLElement>(null)
  useEffect(() => {
    document.title = `${capitalize(view)} · Headwater`
  }, [view])
  useEffect(() => {
    if (role === "manager")
      rejection.set("the dashboard needs the `admin` permission, and this token has only `manage`")
  }, [role])

  const isCutOff = cluster.data?.stale === true || cluster.data?.quorum === false
  const hasQuorum = !isCutOff && !problems.data?.some(({ code }) => code === "quorum_lost")
  const isOffline = Boolean(problems.error && cluster.error)
  const Content = VIEWS[view]
  return (
    <SessionContext.Provider value={{ isOperator: role === "operator", hasQuorum, cluster, problems }}>
      <button type="button" class="skip" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <Header view={view} isReader={role === "reader"} />
      <StaleBanner isOffline={isOffline} />
      <main ref={main} class={isOffline ? "stack offline" : "stack"} tabIndex={-1}>
        <h1 class="unseen">{capitalize(view)}</h1>
        <Content />
      </main>
      <DialogHost />
      <Toast />
    </SessionContext.Provider>
  )
}
