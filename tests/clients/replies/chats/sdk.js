// The version of the AI SDK that the script's last argument names.
export const VERSION = process.argv.at(-1)
const name = { 6: "ai", 7: "ai-7" }[VERSION]

export const ai = await import(name)
export const { MockLanguageModelV3 } = await import(`${name}/test`)
export {
  createChatHandler,
  deleteChat,
  followChat,
  HeadwaterChatTransport,
} from "../../../../host/client/typescript/dist/ai-sdk/index.js"

globalThis.AI_SDK_LOG_WARNINGS = false

export const API = "http://backend.invalid/api/chat"

/** The text of a message, with the state of each tool call in brackets. */
export const textOf = ({ parts }) => parts.map((part) => (part.toolCallId ? `[${part.state}]` : part.text)).join("")

/** What `useChat` is without React. */
export class Chat extends ai.AbstractChat {
  constructor({ messages = [], ...options }) {
    const state = {
      status: "ready",
      messages,
      renders: 0,
      pushMessage: (message) => (state.messages = [...state.messages, structuredClone(message)]),
      replaceMessage(index, message) {
        state.renders += 1
        state.messages = state.messages.with(index, structuredClone(message))
      },
      snapshot: (value) => structuredClone(value),
    }
    super({ ...options, state })
  }

  setMessages = (update) => (this.messages = update(this.messages))

  get texts() {
    return this.messages.map(textOf)
  }
}
