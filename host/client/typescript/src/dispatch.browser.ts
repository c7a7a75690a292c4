// Bundlers for browsers take this file for `dispatch.ts`, which works only in Node.

export function nodeTransport(): undefined {
  return undefined
}

export function fetchOverHttp1(url: string, init: RequestInit): Promise<Response> {
  return fetch(url, init)
}
