import { query } from "../api/client"
import { Store } from "./store"

export type View = "overview" | "traffic" | "streams" | "policies"

function parse(): { view: View; parameters: URLSearchParams } {
  const [, path, search] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? []
  return {
    view: path === "traffic" || path === "streams" || path === "policies" ? path : "overview",
    parameters: new URLSearchParams(search),
  }
}

export const route = new Store(parse())
addEventListener("hashchange", () => route.set(parse()))

export function link(view: View, parameters: Record<string, string | undefined> = {}): string {
  return `#/${view}${query(parameters)}`
}
