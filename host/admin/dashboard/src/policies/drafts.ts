// Edited configurations by digest. The tab keeps them through a reload.

import { recall, remember } from "../lib/storage"
import { Store, useStore } from "../lib/store"

export interface Draft {
  text: string
  /** The `settings.version` that was active when the draft began. */
  version: number
  /** The texts that the example or an earlier configuration has replaced, newest first. */
  replaced: string[]
}

type Drafts = Record<string, Draft | undefined>

const drafts = new Store(JSON.parse(recall("sessionStorage", "drafts") ?? "{}") as Drafts)

export function useDraft(digest: string): [Draft | undefined, (draft: Draft | undefined) => void] {
  const save = (draft: Draft | undefined) => {
    drafts.set({ ...drafts.value, [digest]: draft })
    const text = JSON.stringify(drafts.value)
    remember("sessionStorage", "drafts", text === "{}" ? null : text)
  }
  return [useStore(drafts)[digest], save]
}
