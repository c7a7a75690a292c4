// Streams a chat response through the AI SDK transport, and resumes it from a second reader.
//
// Argument: base URL of a node. Prints the text that each reader received.
import { EventEmitter, once } from "node:events"
import { createDurableChatTransport, toDurableStreamResponse } from "@durable-streams/aisdk-transport"
import { end } from "../end.js"

const streamUrl = `${process.argv[2]}/chat/1`
const progress = new EventEmitter()

async function* generate() {
  const received = once(progress, "delta")
  yield { type: "text-start", id: "text" }
  yield { type: "text-delta", id: "text", delta: "one, " }
  // Forces the rest to arrive through a live read.
  await received
  yield { type: "text-delta", id: "text", delta: "two" }
  yield { type: "text-end", id: "text" }
}

// Stands in for the application's chat endpoint.
async function fetchClient(_url, { method }) {
  if (method === "GET") return Response.json({ streamUrl })
  return toDurableStreamResponse({ source: generate(), stream: { writeUrl: streamUrl } })
}

async function readText(chunks) {
  let text = ""
  for await (const chunk of chunks) {
    if (chunk.type !== "text-delta") continue
    text += chunk.delta
    progress.emit("delta")
  }
  return text
}

const transport = createDurableChatTransport({ api: "/api/chat", fetchClient })
const live = await readText(await transport.sendMessages({ trigger: "submit-message", chatId: "1", messages: [] }))
const resumed = await readText(await transport.reconnectToStream({ chatId: "1" }))
end({ live, resumed })
