// Keeps the page of each node open. At every signal, waits until the pages show the symptoms that a file lists.
// An empty list means that all are healthy, and null ends the script.
import assert from "node:assert/strict"
import { readFile } from "node:fs/promises"
import { createInterface } from "node:readline"
import { adminUrl, card, inBrowser, open, parameters, say, sees, step } from "./page.js"

const [file, ...otherUrls] = parameters

await inBrowser(async (first, { newPage }) => {
  const pages = [first, ...(await Promise.all(otherUrls.map(newPage)))]
  await Promise.all([adminUrl, ...otherUrls].map((url, index) => pages[index].goto(url)))

  const signals = createInterface({ input: process.stdin })[Symbol.asyncIterator]()
  while (!(await signals.next()).done) {
    const symptoms = JSON.parse(await readFile(file, "utf8"))
    if (!symptoms) break
    if (symptoms.length === 0) {
      step("no problems")
      await Promise.all(pages.flatMap((page) => [sees(page, "No problems."), sees(page, "3 of 3")]))
    }
    for (const { observer, code, node } of symptoms) {
      step(`${code} on the page of node ${observer}`)
      const page = pages[observer - 1]
      const problems = card(page, "Problems").getByRole("listitem").filter({ hasText: code })
      await (node ? problems.filter({ has: page.getByText(`Node ${node}`, { exact: true }) }) : problems)
        .first()
        .waitFor()
      if (code === "node_unreachable") await sees(page.getByRole("row", { name: `Node ${node}` }), "Unreachable")
      if (code === "quorum_lost")
        assert.equal(
          await card(page, "Nodes")
            .getByText(/^(Up|Leader)$/)
            .count(),
          0,
        )
      if (code === "policy_failing") {
        await open(page, "Policies")
        await sees(card(page, "Recent failures"), "cannot place /trap/")
        await open(page, "Overview")
      }
    }
    say({ shown: true })
  }
})
