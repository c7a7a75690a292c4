// Bundlers for browsers take this file for `sender.ts`, because a page writes too few streams to need batches.

import type { Http, Sender } from "./http.js"

export function createSender(http: Http): Sender {
  return http
}
