// Web storage throws if the user has blocked it. The page then works without remembering anything.

type Area = "localStorage" | "sessionStorage"

export function recall(area: Area, key: string): string | null {
  try {
    return window[area].getItem(`headwater.${key}`)
  } catch {
    return null
  }
}

export function remember(area: Area, key: string, value: string | null) {
  try {
    if (value === null) window[area].removeItem(`headwater.${key}`)
    else window[area].setItem(`headwater.${key}`, value)
  } catch {
    // See above.
  }
}
