import { Age, Notice } from "../ui/status"
import { Message } from "../ui/Text"
import { useSession } from "./session"

/** Says when the whole page is out of date. */
export function StaleBanner({ isOffline }: { isOffline: boolean }) {
  const { cluster, hasQuorum } = useSession()
  const node = cluster.data ? `Node ${cluster.data.node}` : "The node"
  if (isOffline) {
    return (
      <div class="banner">
        <Notice tone="error">
          <strong>
            {cluster.error?.status ? <Message>{cluster.error.message}</Message> : `${node} is not responding`}.
          </strong>{" "}
          {cluster.at !== undefined && (
            <>
              Everything on this page is stale: it was last updated <Age since={cluster.at} /> ago.{" "}
            </>
          )}
          The page keeps trying. Every other node serves it too.
        </Notice>
      </div>
    )
  }
  if (hasQuorum) return null
  return (
    <div class="banner">
      <Notice tone="warning">
        <strong>{node} has no quorum.</strong> Nodes, streams and policies are shown as it last knew them.
      </Notice>
    </div>
  )
}
