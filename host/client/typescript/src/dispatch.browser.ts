// Bundlers for browsers take this file for `dispatch.ts`, which works only in Node.

export function nodeTransport(): undefined {
  return undefined
}
