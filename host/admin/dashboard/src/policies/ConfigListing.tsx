import { Text } from "../ui/Text"

export function ConfigListing({ label, caption, text }: { label: string; caption?: string; text: string }) {
  return (
    <figure class="listing" aria-label={label}>
      {caption && <figcaption>{caption}</figcaption>}
      <pre class="scroll" tabIndex={0}>
        <span>
          <Text>{text}</Text>
        </span>
      </pre>
    </figure>
  )
}
