// The page. It keeps only the chat's id, in its URL, so a reload reads everything from Headwater again.

import { useChat } from "@ai-sdk/react"
import { generateId } from "ai"
import { followChat, HeadwaterChatTransport } from "headwater-client/ai-sdk"
import { useEffect, useState } from "react"
import { createRoot } from "react-dom/client"
import type { Chat } from "./history.ts"

const NOTES = { completed: "", stopped: "Stopped.", failed: "Interrupted.", abandoned: "Interrupted." }

function Page({ id, past, transport }: { id: string; past: Chat; transport: HeadwaterChatTransport }) {
  const [endings, setEndings] = useState(past.endings)
  const [stopError, setStopError] = useState<unknown>()
  const chat = useChat({
    id,
    transport,
    messages: past.messages,
    resume: true,
    onFinish({ message, isAbort, isError }) {
      if (isAbort || isError) setEndings((others) => ({ ...others, [message.id]: isAbort ? "stopped" : "failed" }))
    },
  })
  useEffect(() => followChat(transport, chat), [transport])
  const { messages, sendMessage, status, error } = chat
  const busy = status === "submitted" || status === "streaming"

  function send(form: FormData) {
    setStopError(undefined)
    void sendMessage({ text: form.get("text") as string })
  }

  return (
    <>
      <p role="alert">{stopError ? "Cannot stop the reply. Try again." : error?.message}</p>
      <main>
        <ol aria-label="Messages" aria-busy={busy}>
          {messages.map(({ id, role, parts }) => (
            <li key={id} className={role}>
              <p>{parts.map((part) => (part.type === "text" ? part.text : ""))}</p>
              <small>{NOTES[endings[id] ?? "completed"]}</small>
            </li>
          ))}
        </ol>
      </main>
      <form action={send} autoComplete="off">
        <input name="text" aria-label="Message" placeholder="Ask anything" required autoFocus />
        <button disabled={busy}>Send</button>
        <button type="button" disabled={!busy} onClick={() => void transport.stop(id).catch(setStopError)}>
          Stop
        </button>
      </form>
    </>
  )
}

const id = new URLSearchParams(location.search).get("chat") ?? generateId()
history.replaceState(null, "", `?chat=${encodeURIComponent(id)}`)
const root = createRoot(document.getElementById("chat") as HTMLElement)
const response = await fetch(`/api/history/${encodeURIComponent(id)}`)
if (response.ok) {
  const past = (await response.json()) as Chat
  root.render(<Page id={id} past={past} transport={new HeadwaterChatTransport({ initialMessages: past.messages })} />)
} else {
  root.render(<p role="alert">Cannot load the chat. Check that Headwater is running, and reload the page.</p>)
}
