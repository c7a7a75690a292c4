const RING = "M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5"

const PATHS = {
  good: `${RING}M5.4 8.2l1.8 1.8 3.4-3.8`,
  error: `${RING}M5.9 5.9l4.2 4.2m0-4.2l-4.2 4.2`,
  info: `${RING}M8 7.5V11M8 5v.1`,
  warning: "M8 2.2 14.4 13.4H1.6zM8 6.5v3M8 11.4v.1",
  arrow: "M2.5 8h11m-4-4 4 4-4 4",
  back: "M13.5 8h-11m4-4-4 4 4 4",
  fold: "M5.5 2.5 11 8l-5.5 5.5",
  upload: "M8 10.5v-8m-3 3 3-3 3 3M2.5 10.5v3h11v-3",
  undo: "M5.5 2.5l-3 3 3 3m-3-3h7a4 4 0 0 1 0 8H6",
  moon: "M13.5 9.5A5.8 5.8 0 0 1 6.5 2.5a5.8 5.8 0 1 0 7 7z",
  sun: "M8 5.2a2.8 2.8 0 1 0 0 5.6 2.8 2.8 0 0 0 0-5.6M8 1v1.5m0 11V15M1 8h1.5m11 0H15M3 3l1 1m8 8 1 1M3 13l1-1m8-8 1-1",
}

export function Icon({ name }: { name: keyof typeof PATHS }) {
  return (
    <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  )
}
