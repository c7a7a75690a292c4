// An adapter for Vercel's AI SDK. Its types are structural, so it depends on no version of that package.

export { deleteChat } from "./deletion.js"
export { followChat } from "./follower.js"
export { createChatHandler } from "./handler.js"
export type { ChatHandlerOptions, ChatTurn } from "./options.js"
export { HeadwaterChatTransport } from "./transport.js"
export type { ChatTransportOptions } from "./transport.js"
export type { AssignableChat, FollowedChat } from "./view.js"
