import { useState } from "preact/hooks"
import { link, route } from "../lib/route"
import { useStore } from "../lib/store"
import { useSession } from "../shell/session"
import { Card } from "../ui/Card"
import { Empty } from "../ui/status"
import { Jump } from "./Jump"
import { MessageList } from "./MessageList"
import type { Start } from "./range"

/** The messages of a stream. The address has their start, so that it can be shared and the back button works. */
export function Messages({ stream }: { stream: string }) {
  const { isOperator } = useSession()
  const { parameters } = useStore(route)
  const [phrase, setPhrase] = useState("")
  // Makes a jump to the current address load again.
  const [repeats, setRepeats] = useState(0)
  if (!isOperator) {
    return (
      <Card title="Messages">
        <Empty>Reading a stream's data requires the operator's token.</Empty>
      </Card>
    )
  }
  const start = { offset: parameters.get("offset") ?? undefined, since: parameters.get("since") ?? undefined }
  const jump = (target: Start) => {
    if (target.offset === start.offset && target.since === start.since) setRepeats(repeats + 1)
    else location.assign(link("streams", { prefix: parameters.get("prefix") ?? undefined, name: stream, ...target }))
  }
  return (
    <Card title="Messages" actions={<Jump start={start} onJump={jump} />}>
      <input
        type="search"
        aria-label="Filter"
        placeholder='Filter the loaded messages, such as "type":"error"'
        spellcheck={false}
        autocapitalize="off"
        maxLength={1000}
        value={phrase}
        onInput={(event) => setPhrase(event.currentTarget.value)}
      />
      <MessageList key={JSON.stringify([start, repeats])} stream={stream} start={start} phrase={phrase} />
    </Card>
  )
}
