// Turns the caller's names and URLs into the parts of a request's URL.

import { invalidArgument } from "./errors.js"

/** Escapes what a path cannot contain. Existing escapes stay, so that the names of a listing can be used again. */
export function escapePath(name: string): string {
  try {
    const path = name.replace(/%(?![\da-fA-F]{2})|[^\w\-.~!$&'()*+,;=:@/%]+/g, encodeURIComponent)
    return path.startsWith("/") ? path : `/${path}`
  } catch {
    throw invalidArgument(`the stream name ${JSON.stringify(name)} is not a valid Unicode string`)
  }
}

export function streamPath(name: string): string {
  const path = escapePath(name)
  // `fetch` resolves dot segments, so an id from a user could otherwise reach another user's stream.
  if (path === "/" || /\/((\.|%2e){1,2}|(_|%5f){2}(d|%64)(s|%73))(\/|$)/i.test(path)) {
    throw invalidArgument(`the stream name ${JSON.stringify(name)} is empty, or has a segment ".", ".." or "__ds"`)
  }
  return path
}

/** Equal for all spellings of a stream's path, such as `/%7e` and `/~`. */
export function canonicalPath(path: string): string {
  return path.replace(/%[\da-f]{2}/gi, (escape) => {
    const character = String.fromCharCode(parseInt(escape.slice(1), 16))
    return /[\w\-.~]/.test(character) ? character : escape.toUpperCase()
  })
}

/** The messages omit the text, which may hold a secret. */
export function httpUrl(text: string): URL {
  try {
    const url = new URL(text)
    if (/^https?:$/.test(url.protocol) && url.username + url.password === "") return url
  } catch {
    // Reported below.
  }
  throw invalidArgument("a URL must start with http:// or https://, and have no user or password")
}

/** Returns the URL without a slash at its end. */
export function baseUrl(text: string): string {
  const url = httpUrl(text)
  if (url.search + url.hash !== "") throw invalidArgument("the URL of a server must have no query or fragment")
  return url.origin + url.pathname.replace(/\/+$/, "")
}
