// Bundles src/ into dist/, which the binary embeds. With --check, fails if dist/ is out of date instead.
import { build } from "esbuild"
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises"
import { basename } from "node:path"
import process from "node:process"

process.chdir(import.meta.dirname)

async function notice(name) {
  const file = (await readdir(`node_modules/${name}`)).find((file) => file.startsWith("LICENSE"))
  const licence = await readFile(`node_modules/${name}/${file}`, "utf8")
  return `/*! ${name}\n\n${licence.replaceAll("\r", "").trim()}\n*/`
}

const { dependencies } = JSON.parse(await readFile("package.json", "utf8"))
const notices = await Promise.all(Object.keys(dependencies).map(notice))
const { outputFiles } = await build({
  entryPoints: { app: "src/main.tsx" },
  outdir: "dist",
  bundle: true,
  minify: true,
  lineLimit: 500,
  target: ["chrome123", "firefox124", "safari17.5"],
  banner: { js: notices.join("\n"), css: await notice("uplot") },
  write: false,
})

const files = new Map(outputFiles.map((file) => [basename(file.path), file.text]))
for (const name of ["index.html", "icon.svg"]) files.set(name, await readFile(`src/${name}`, "utf8"))

await mkdir("dist", { recursive: true })
for (const [name, text] of files) {
  // Rewriting an unchanged file would make cargo rebuild the binary.
  if (text === (await readFile(`dist/${name}`, "utf8").catch(() => null))) continue
  if (process.argv.includes("--check")) {
    process.stderr.write(`dist/${name} does not match the sources: run \`npm run build\` and commit the result\n`)
    process.exitCode = 1
  } else {
    await writeFile(`dist/${name}`, text)
  }
}
