import { query, request } from "../api/client"
import { FAST, SLOW, usePoll, useRepeated, type Resource } from "../api/poll"
import type { Explanation, Stream } from "../api/types"
import { useStore } from "../lib/store"
import { loadedUpTo } from "../messages/useRange"

const pause = ({ stream }: Explanation) => (stream.transfer !== null || stream.ownership === "placed" ? FAST : SLOW)

/** The selected stream, with a tail that keeps up with the messages on the page. */
export function useSelected(name: string | undefined): Resource<Explanation> {
  const source = usePoll<Explanation>(name ? `explain${query({ stream: name })}` : null, pause)
  const data = name && source.error?.status !== 404 ? source.data : undefined
  // Not `name`, which comes from the address and could lead the token to another path.
  const path = data ? `streams${data.stream.name}` : null
  const load = (signal: AbortSignal) => request<Stream>("GET", path ?? "", undefined, signal)
  const latest = useRepeated(path, load, SLOW, useStore(loadedUpTo))
  const tail = !latest.error && latest.data?.id === data?.stream.id ? latest.data?.tail : undefined
  return { ...source, data: data && { ...data, stream: { ...data.stream, tail } } }
}
