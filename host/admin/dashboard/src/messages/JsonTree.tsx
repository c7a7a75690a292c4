// JSON that folds. Values are slices of the source, so numbers, the order of keys and duplicate keys are kept.

import { parseTree, type Node } from "jsonc-parser"
import { useState } from "preact/hooks"
import { count, plural } from "../lib/format"
import { Icon } from "../ui/Icon"
import { LongText, Text } from "../ui/Text"
import { readable } from "./message"

/** The members of an object or array that are shown at first. */
const MEMBERS = 100
/** The values that are unfolded at first. Each container shares its part equally among its members. */
const VALUES = 2000
/** The characters of a value that are shown at first, and the most of a key. */
const CHARACTERS = 500
/** The limit of a JSON stream. A line of text can be nested deeply enough to overflow the stack. */
const MAX_DEPTH = 128

/** The tree of valid JSON, unless it is nested too deeply. */
export function toTree(text: string): Node | undefined {
  const fits = (node: Node, room: number): boolean =>
    room >= 0 && (node.children ?? []).every((child) => fits(child, child.type === "property" ? room : room - 1))
  try {
    const tree = parseTree(text)
    return tree && fits(tree, MAX_DEPTH) ? tree : undefined
  } catch {
    return undefined
  }
}

interface Props {
  source: string
  /** A value, or a key with its value. */
  node: Node
  /** How many levels are unfolded at first. */
  depth: number
  budget?: number
  hasComma?: boolean
}

export function JsonTree({ source, node, depth, budget = VALUES, hasComma }: Props) {
  const [key, value = node] = node.type === "property" ? (node.children ?? []) : []
  const members = value.children ?? []
  const [isOpen, setOpen] = useState(depth === Infinity || (depth > 0 && Math.min(members.length, MEMBERS) <= budget))
  const [shown, setShown] = useState(MEMBERS)
  const slice = ({ offset, length }: Node) => readable(source.slice(offset, offset + length))
  const name = key && slice(key)
  const label = name && [<Token text={name.slice(0, CHARACTERS)} isKey />, name.length > CHARACTERS ? "…: " : ": "]
  const comma = hasComma && ","
  const [opening, closing, noun] = value.type === "array" ? ["[", "]", "item"] : ["{", "}", "key"]
  if (members.length === 0) {
    return (
      <div class="leaf">
        {label}
        {value.children ? opening + closing : <Token text={slice(value)} isLong />}
        {comma}
      </div>
    )
  }
  const share = budget / Math.min(members.length, MEMBERS)
  return (
    <div>
      <button type="button" class="branch" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        <Icon name="fold" />
        <span>
          {label}
          {opening}
          {!isOpen && [<span class="muted"> {plural(members.length, noun)} </span>, closing, comma]}
        </span>
      </button>
      {isOpen && (
        <>
          <div class="members">
            {members.slice(0, shown).map((member, index) => (
              <JsonTree
                source={source}
                node={member}
                depth={depth - 1}
                budget={share}
                hasComma={index < members.length - 1}
              />
            ))}
            {shown < members.length && (
              <button type="button" class="link" onClick={() => setShown(shown * 4)}>
                Show more ({count(members.length - shown)} left)
              </button>
            )}
          </div>
          <div class="leaf">
            {closing}
            {comma}
          </div>
        </>
      )}
    </div>
  )
}

/** A JSON token in the colour of its type. */
export function Token({ text, isKey, isLong }: { text: string; isKey?: boolean; isLong?: boolean }) {
  if (/^[{}[\],:]$/.test(text)) return <>{text}</>
  const type = isKey ? "key" : text.startsWith('"') ? "string" : /^[-\d]/.test(text) ? "numeral" : "literal"
  return (
    <span class={`json-${type}`}>{isLong ? <LongText length={CHARACTERS}>{text}</LongText> : <Text>{text}</Text>}</span>
  )
}
