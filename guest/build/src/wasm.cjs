// Reads and writes the parts of a core WebAssembly module that `engine.cjs` changes.

const HEADER = Buffer.from("\0asm\x01\0\0\0")
const SECTION = { custom: 0, import: 2, function: 3, export: 7, code: 10 }
const KIND = { function: 0, table: 1, memory: 2, global: 3 }

class Reader {
  constructor(bytes) {
    this.rest = bytes
  }

  take(length) {
    if (length > this.rest.length) throw new Error("the module is truncated")
    const taken = this.rest.subarray(0, length)
    this.rest = this.rest.subarray(length)
    return taken
  }

  /** Unsigned LEB128. */
  number() {
    const [byte] = this.take(1)
    return byte < 128 ? byte : byte - 128 + 128 * this.number()
  }

  sized() {
    return this.take(this.number())
  }
}

const join = (...parts) => Buffer.concat(parts.map((part) => Buffer.from(part)))
const number = (value) => (value < 128 ? [value] : [128 + (value % 128), ...number(value >>> 7)])
const sized = (content) => join(number(Buffer.from(content).length), content)
const customName = ({ id, content }) => (id === SECTION.custom ? String(new Reader(content).sized()) : undefined)

function readImport(reader) {
  const module = String(reader.sized())
  const name = String(reader.sized())
  const kind = reader.number()
  const start = reader.rest
  if (kind === KIND.function) {
    reader.number()
  } else if (kind === KIND.global) {
    reader.take(2)
  } else {
    if (kind === KIND.table) reader.take(1)
    const hasMaximum = reader.number() & 1
    reader.number()
    if (hasMaximum) reader.number()
  }
  return { module, name, kind, type: start.subarray(0, start.length - reader.rest.length) }
}

/** A shared library, as LLVM links it: its first section is `dylink.0`, and its last is `target_features`. */
class Library {
  #sections = []

  /** Finds the libraries that are embedded in a file. */
  static *within(file) {
    for (let at = file.indexOf(HEADER); at >= 0; at = file.indexOf(HEADER, at + 1)) {
      try {
        yield new Library(new Reader(file.subarray(at + HEADER.length)))
      } catch {
        // The header also occurs in other modules, and in code that parses them.
      }
    }
  }

  constructor(reader) {
    do {
      const id = reader.number()
      if (id !== SECTION.custom && this.#section(id)) throw new Error("a section is repeated")
      this.#sections.push({ id, content: reader.sized() })
      if (customName(this.#sections[0]) !== "dylink.0") throw new Error("not a shared library")
    } while (customName(this.#sections.at(-1)) !== "target_features")
    const imports = new Reader(this.#section(SECTION.import).content)
    this.imports = Array.from({ length: imports.number() }, () => readImport(imports))
  }

  get codeSize() {
    return this.#section(SECTION.code).content.length
  }

  /** Implements an imported function. The library imports it from itself, so that no function index changes. */
  define(imported, body) {
    imported.name = `${imported.module}.${imported.name}`.replace(/\W/g, "_")
    imported.module = "env"
    const importedFunctions = this.imports.filter(({ kind }) => kind === KIND.function).length
    const index = importedFunctions + this.#append(SECTION.function, imported.type)
    this.#append(SECTION.code, sized(body))
    this.#append(SECTION.export, join(sized(imported.name), [KIND.function], number(index)))
  }

  encode() {
    const imports = this.imports.map(({ module, name, kind, type }) => join(sized(module), sized(name), [kind], type))
    this.#section(SECTION.import).content = join(number(imports.length), ...imports)
    return join(HEADER, ...this.#sections.map(({ id, content }) => join([id], sized(content))))
  }

  #section(id) {
    return this.#sections.find((section) => section.id === id)
  }

  /** Returns the position of the new entry in its section. */
  #append(id, entry) {
    const section = this.#section(id)
    const reader = new Reader(section.content)
    const count = reader.number()
    section.content = join(number(count + 1), reader.rest, entry)
    return count
  }
}

module.exports = { Library }
