// The API's JSON, with exact node ids. They have 64 bits, and a JavaScript number holds only 53.
//
// This edits the text, because the oldest supported browsers have neither `JSON.rawJSON` nor a reviver's source text.

/** The keys that have the type `NodeId` in types.ts. None matches within a string, where quotes are escaped. */
const KEY = `"(?:id|node|nodes|missing_nodes|leader|voters|owner|owners|last_owner|from|to|source|target|drain)":`
const RECEIVED = new RegExp(String.raw`${KEY}\s*(?:\d+|\[[\d,\s]*\])`, "g")
/** Matches labels only to skip them, because they may have such keys too. */
const SENT = new RegExp(String.raw`"labels":\{(?:"(?:[^"\\]|\\.)*"|[:,])*\}|(${KEY})"(\d+)"`, "g")

const fitsNumber = (digits: string) => Number.isSafeInteger(Number(digits))

export function parse(text: string): unknown {
  const quote = (digits: string) => (fitsNumber(digits) ? digits : `"${digits}"`)
  return JSON.parse(text.replace(RECEIVED, (member) => member.replace(/\d+/g, quote)))
}

export function stringify(body: object): string {
  const unquote = (member: string, key?: string, digits = "") =>
    key === undefined || fitsNumber(digits) ? member : key + digits
  return JSON.stringify(body).replace(SENT, unquote)
}
