// An application like the guide's, in one process: a database, two backends and any number of tabs of one chat.
import assert from "node:assert/strict"
import { collect, eventually, Headwater } from "../common.js"
import { ai, API, Chat, createChatHandler, deleteChat, followChat, HeadwaterChatTransport } from "./sdk.js"
import { MockLanguageModelV3 } from "./sdk.js"

const inputSchema = ai.jsonSchema({ type: "object" })

export const asJson = (value) => JSON.parse(JSON.stringify(value))
export const question = (id, text = id) => ({ id, role: "user", parts: [{ type: "text", text }] })
export const shows = (tab, texts) => eventually(() => assert.deepEqual(tab.texts, texts))
export const rests = (tab, texts) =>
  eventually(() => assert.deepEqual([tab.texts, tab.status, tab.error], [texts, "ready", undefined]))

/** One call of the model, which says what the test tells it to. */
export class Run {
  isRunning = true
  #controller
  stream = new ReadableStream({ start: (controller) => void (this.#controller = controller) })

  constructor(signal) {
    const abort = () => {
      if (this.isRunning) this.#controller.error(signal.reason)
      this.isRunning = false
    }
    this.emit({ type: "text-start", id: "0" })
    signal.addEventListener("abort", abort)
    if (signal.aborted) abort()
  }

  emit(chunk) {
    if (this.isRunning) this.#controller.enqueue(chunk)
    return this
  }

  say(delta) {
    return this.emit({ type: "text-delta", id: "0", delta })
  }

  /** Ends with a call of the tool, if one is given. */
  end(toolName) {
    this.emit({ type: "text-end", id: "0" })
    if (toolName) this.emit({ type: "tool-call", toolCallId: ai.generateId(), toolName, input: '{"to":"Oslo"}' })
    const finishReason = { unified: toolName ? "tool-calls" : "stop" }
    this.emit({ type: "finish", finishReason, usage: { inputTokens: {}, outputTokens: {} } })
    if (this.isRunning) this.#controller.close()
    this.isRunning = false
  }
}

export class Site {
  saved = { turn: 0, messages: [] }
  /** Whether `authorize` refuses. */
  isRefusing = false
  turns = []
  runs = []
  /** The ids of the calls that have run. `pay` runs on the backend after an approval, and `locate` in a tab. */
  toolCalls = []
  #options
  #settings
  #requests = 0
  #pending = new Set()

  /**
   * The settings are the handler's options, `ui` for `toUIMessageStream`, and the hooks `accept` and `onRun`.
   * `compose(writer, merge)` writes a reply around the model's stream, and `page` replaces what a tab imports.
   */
  constructor(options, prefix, settings = {}) {
    this.#options = options
    this.#settings = settings
    this.prefix = `${prefix}/`
    this.streams = new Headwater({ ...options, fetch })
    this.backends = [this.#startBackend(), this.#startBackend()]
  }

  #startBackend() {
    const life = new AbortController()
    const { signal } = life
    const send = async (url, init) => {
      signal.throwIfAborted()
      return await (this.#options.fetch ?? fetch)(url, init)
    }
    const handler = createChatHandler({
      streams: new Headwater({ ...this.#options, fetch: send, onRetry: () => signal.throwIfAborted() }),
      authorize: () => (this.isRefusing ? undefined : this.prefix),
      reply: (turn) => this.#reply(turn, signal),
      waitUntil: (promise) => this.#track(promise),
      onError() {},
      ...this.#settings,
    })
    return { handler, life }
  }

  /** Replaces a backend. The old one no longer reaches Headwater, the database or a tab. */
  kill(index) {
    this.backends[index].life.abort(new Error("killed"))
    this.backends[index] = this.#startBackend()
  }

  async #reply(fields, life) {
    const { turn, messages, signal } = fields
    const save = ({ messages }) => {
      if (!life.aborted && turn >= this.saved.turn) this.saved = asJson({ turn, messages })
    }
    this.turns.push(fields)
    await this.#settings.accept?.(fields)
    assert.ok(!this.isDeleted, "the chat was deleted")
    await ai.validateUIMessages({ messages: messages.filter(({ parts }) => parts.length > 0) })
    save({ messages })
    const doStream = async ({ abortSignal }) => {
      const run = new Run(abortSignal)
      this.runs.push(run)
      this.#settings.onRun?.(run)
      return { stream: run.stream }
    }
    const execute = (_, { toolCallId }) => this.toolCalls.push(toolCallId)
    const result = ai.streamText({
      model: new MockLanguageModelV3({ doStream }),
      tools: { pay: { inputSchema, needsApproval: true, execute }, locate: { inputSchema } },
      messages: await ai.convertToModelMessages(messages, { ignoreIncompleteToolCalls: true }),
      abortSignal: signal,
      onError() {},
    })
    const ui = { originalMessages: messages, generateMessageId: ai.generateId, onFinish: save }
    const { compose } = this.#settings
    if (!compose) return result.toUIMessageStream({ ...ui, ...this.#settings.ui })
    const run = ({ writer }) => compose(writer, (options) => writer.merge(result.toUIMessageStream(options)))
    return ai.createUIMessageStream({ execute: run, originalMessages: messages, onFinish: save })
  }

  get isDeleted() {
    return this.saved.turn === Number.MAX_SAFE_INTEGER
  }

  async delete() {
    this.saved = { turn: Number.MAX_SAFE_INTEGER, messages: [] }
    await deleteChat(new Headwater(this.#options), this.prefix)
  }

  async #track(promise) {
    this.#pending.add(promise)
    return await promise.finally(() => this.#pending.delete(promise))
  }

  get isIdle() {
    return this.#pending.size === 0 && !this.runs.some(({ isRunning }) => isRunning)
  }

  idle() {
    return eventually(() => assert.ok(this.isIdle, "a model or a request is running"))
  }

  /** Waits for this call of the model. */
  run(index) {
    return eventually(() => this.runs[index] ?? assert.fail(`the model has run ${this.runs.length} times`))
  }

  /** A tab's `fetch`. The backends take turns. */
  fetch = async (url, init) => {
    if (!url.startsWith(API)) return await fetch(url, init)
    const { handler, life } = this.backends[this.#requests++ % 2]
    const response = await this.#track(handler(new Request(url, init)))
    life.signal.throwIfAborted()
    return response
  }

  /** Sends the request that a page of release 0.1.4 would. */
  async post(messages, trigger = "submit-message") {
    const body = JSON.stringify({ id: "chat", messages, trigger })
    return (await this.fetch(API, { method: "POST", headers: { "content-type": "application/json" }, body })).json()
  }

  /** Loads a page. */
  open({ messages, turn } = asJson(this.saved), options = {}) {
    const initial = { initialMessages: messages, initialTurn: turn }
    const page = { Chat, followChat, HeadwaterChatTransport, ...this.#settings.page }
    const transport = new page.HeadwaterChatTransport({ api: API, fetch: this.fetch, ...initial, ...options })
    const tab = new page.Chat({
      id: "chat",
      transport,
      messages,
      sendAutomaticallyWhen: (chat) =>
        ai.lastAssistantMessageIsCompleteWithApprovalResponses(chat) ||
        ai.lastAssistantMessageIsCompleteWithToolCalls(chat),
      onToolCall: ({ toolCall: { toolName, toolCallId } }) => {
        if (toolName === "locate") void tab.addToolOutput({ toolCallId, output: this.toolCalls.push(toolCallId) })
      },
    })
    const resumed = tab.resumeStream()
    const unfollow = this.#settings.follow && page.followChat(transport, tab)
    return Object.assign(tab, {
      resumed,
      ask: (text) => void tab.sendMessage({ text }),
      stopReply: () => transport.stop("chat"),
      approve(approved = true) {
        const part = tab.lastMessage?.parts.find(({ state }) => state === "approval-requested")
        return part && tab.addToolApprovalResponse({ id: part.approval.id, approved, reason: "because" })
      },
      close() {
        if (unfollow) unfollow()
        return tab.stop()
      },
    })
  }

  /** Has the tab ask, and the model begin its answer. Returns that run. */
  async begin(tab, text, answer) {
    const index = this.runs.length
    tab.ask(text)
    const run = (await this.run(index)).say(answer)
    await eventually(() => assert.equal(tab.texts.at(-1), answer))
    return run
  }

  async exchange(tab, text, answer) {
    const run = await this.begin(tab, text, answer)
    run.end()
    await this.idle()
    await eventually(() => assert.equal(tab.status, "ready"))
  }

  async names() {
    return (await collect(this.streams.list(this.prefix))).map(({ name }) => name)
  }

  /** All that Headwater has of the chat, as text. */
  async stored() {
    return JSON.stringify(await Promise.all((await this.names()).map((name) => this.streams.history(name))))
  }
}
