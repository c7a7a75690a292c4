import { Notice } from "../ui/status"
import { Message } from "../ui/Text"

export function Warnings({ texts }: { texts: string[] }) {
  return (
    <>
      {texts.map((text) => (
        <Notice tone="warning">
          <Message>{text}</Message>
        </Notice>
      ))}
    </>
  )
}
