import { query } from "../api/client"
import { Store } from "./store"

export const VIEWS = ["overview", "traffic", "usage", "streams", "subscriptions", "policies"] as const
export type View = (typeof VIEWS)[number]

function parse(): { view: View; parameters: URLSearchParams } {
  const [, path, search] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? []
  return {
    view: VIEWS.find((view) => view === path) ?? "overview",
    parameters: new URLSearchParams(search),
  }
}

export const route = new Store(parse())
addEventListener("hashchange", () => route.set(parse()))

export function link(view: View, parameters: Record<string, string | undefined> = {}): string {
  return `#/${view}${query(parameters)}`
}
