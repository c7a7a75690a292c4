// What the scripts about deployed rules share.
import { admin, adminUrl, button, place } from "./page.js"

/** A route that forbids deletes below a prefix. */
export const ban = (prefix) => `[[route]]\nprefix = "${prefix}"\noperations = ["delete"]\naction = "reject"\n`

export const activeSettings = async () => (await admin("policies")).settings

/** Activates rules past the page, as a colleague would. */
export const deploy = (config, settings) =>
  admin("policies/activate", { digest: "rules", config, check: false, ...settings })

/** Adds `rules` and some streams to the cluster, and returns the address of the policy's page. */
export async function addRules() {
  await place(["/audit/a", "/billing/a", "/eu/a"])
  const { digest } = await admin("shipped-policies/rules", {})
  return `${adminUrl}/#/policies?policy=${digest}`
}

/** Confirms the open dialog, and returns the body of its request. */
export async function submit(page, verb) {
  const sent = page.waitForRequest(/policies\/(activate|rollback)$/)
  await button(page.getByRole("dialog"), verb).click()
  await page.getByRole("dialog").waitFor({ state: "detached" })
  return (await sent).postDataJSON()
}
