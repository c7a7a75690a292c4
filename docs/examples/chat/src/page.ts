// The page. It keeps no messages: a reload reads them from the streams again.

import { Cluster } from "./cluster"
import { isMessage, PAGE_SIZE, replyPath, ROOM, type Message } from "./room"

/** Defined by main.ts. */
declare const NODES: string[]

const list = document.querySelector("ol") as HTMLOListElement
const form = document.querySelector("form") as HTMLFormElement
const [author, text] = form.querySelectorAll("input")
const [earlier, send] = document.querySelectorAll("button")
const status = document.querySelector("[role=status]") as HTMLElement
const alert = document.querySelector("[role=alert]") as HTMLElement

let statusTimer: number | undefined
const cluster = new Cluster(NODES, () => {
  status.textContent = "Reconnecting… If this lasts, check that Headwater is running."
  clearTimeout(statusTimer)
  statusTimer = window.setTimeout(() => (status.textContent = ""), 2500)
})

function showError(error: unknown) {
  alert.textContent = `Reload the page to try again. ${String(error)}`
}

/** Strings become text nodes, so nothing that users write is parsed as HTML. */
function element(tag: string, ...children: (Node | string)[]) {
  const node = document.createElement(tag)
  node.append(...children)
  return node
}

function render(message: Message) {
  const time = element("time", new Date(message.time).toLocaleTimeString([], { timeStyle: "short" }))
  const body = element("p")
  const item = element("li", element("bdi", "reply" in message ? "Scripted bot" : message.author), time, body)
  if ("reply" in message) {
    item.className = "bot"
    void showReply(message.reply, body)
  } else {
    item.classList.toggle("own", message.author === author.value)
    body.append(message.text)
  }
  return item
}

/** A finished reply and one in progress are read in the same way. */
async function showReply(id: string, body: HTMLElement) {
  body.ariaBusy = "true"
  try {
    for await (const word of cluster.follow(replyPath(id))) body.append(String(word))
  } catch {
    body.append(element("em", "This reply is no longer available."))
  }
  body.ariaBusy = "false"
}

/** Adds a page of history at the top, and returns the offset after it. */
async function showHistory(before?: string) {
  earlier.disabled = true
  const { items, start, end } = await cluster.last(ROOM, PAGE_SIZE, before)
  list.prepend(...items.filter(isMessage).map(render))
  earlier.onclick = () => showHistory(start).catch(showError)
  earlier.hidden = items.length < PAGE_SIZE
  earlier.disabled = false
  return end
}

const post = cluster.writer(ROOM)
form.onsubmit = async (event) => {
  event.preventDefault()
  localStorage.setItem("author", author.value)
  send.disabled = text.readOnly = true
  try {
    await post({ time: Date.now(), author: author.value, text: text.value } satisfies Message)
    text.value = ""
    list.scrollIntoView(false)
  } catch (error) {
    showError(error)
  }
  send.disabled = text.readOnly = false
}
author.value = localStorage.getItem("author") ?? `Guest ${String(Math.floor(Math.random() * 1000))}`

try {
  // The live read starts where the history ends, so no message is missed or shown twice.
  const end = await showHistory()
  for await (const item of cluster.follow(ROOM, end)) if (isMessage(item)) list.append(render(item))
} catch (error) {
  showError(error)
}
