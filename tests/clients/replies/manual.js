// Takes programs from the manual.
import assert from "node:assert/strict"
import { readFileSync } from "node:fs"
import { inRepository } from "./common.js"

/** Returns the page's first code block that contains this text, with `url` in place of Headwater's usual one. */
export function codeOf(page, text, url) {
  const parts = readFileSync(inRepository(`docs/${page}`), "utf8").split("```")
  const block = parts.find((part, index) => index % 2 === 1 && part.includes(text))
  assert.ok(block, `${page} has no code with ${text}`)
  return block.slice(block.indexOf("\n") + 1).replaceAll("http://127.0.0.1:4437", url)
}

/** A module that traces `fetch` as clients.md says, and calls `onSpan`, which is code, with each span. */
export function tracing(url, onSpan) {
  const recipe = codeOf("clients.md", "new UndiciInstrumentation", url)
  return `import { trace } from "${import.meta.resolve("@opentelemetry/api")}"
    import { TracerProvider } from "${import.meta.resolve("@opentelemetry/sdk-trace")}"
    import { UndiciInstrumentation } from "${import.meta.resolve("@opentelemetry/instrumentation-undici")}"
    trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [{ onStart() {}, onEnd: ${onSpan} }] }))
    ${recipe}`
}
