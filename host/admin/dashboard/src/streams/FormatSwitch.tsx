import type { Format } from "./payload"

export function FormatSwitch({ format, onChange }: { format: Format; onChange: (format: Format) => void }) {
  return (
    <div class="segmented" role="group" aria-label="Format">
      {(["text", "hex"] as const).map((it) => (
        <button type="button" aria-pressed={it === format} onClick={() => onChange(it)}>
          {it === "text" ? "Text" : "Hex"}
        </button>
      ))}
    </div>
  )
}
