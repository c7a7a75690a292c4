// A wrong route is active, and the page of policies shows whom it rejects.
import assert from "node:assert/strict";
import {
  admin,
  adminUrl,
  card,
  clientUrl,
  fitsPhone,
  inBrowser,
  open,
  place,
  sees,
  step,
} from "./page.js";

const RULES = `[[route]]
prefix = "/billing/"
action = "reject"
reason = "<b>closed</b>\\u202e"

[[route]]
prefix = "/unused/"
action = "forward"
`;

await inBrowser(async (page) => {
  await place(["/billing/a", "/orders/a"]);
  await admin("shipped-policies/rules", {});
  await admin("policies/activate", { digest: "rules", config: RULES, check: false });
  assert.equal((await fetch(`${clientUrl}/billing/%3Ci%3E`)).status, 403);
  await page.goto(adminUrl);
  await open(page, "Policies");

  step("the rejection comes first");
  const routing = card(page, "Routing");
  const first = routing.locator("tbody tr").first();
  await sees(first, "reject 403");
  const [operation, name, client, count, lastSeen, decision] = await first
    .locator("td")
    .allTextContents();
  assert.deepEqual(
    [operation, name, client, count],
    ["read", "/billing/%3Ci%3E", "127.0.0.1", "1"],
  );
  assert.match(lastSeen, /^\d+ (s|min) ago$/);
  assert.equal(decision, "reject 403 <b>closed</b>\\u{202E}Route on line 1");
  assert.equal(await routing.locator("b").count(), 0);

  step("the other classes and the unused route");
  await sees(routing, "/orders/a");
  await sees(
    routing,
    "The route for /unused/ on line 6 matches no recorded request",
  );
  await fitsPhone(page);

  step("the preview shows what another policy would admit");
  await page.getByRole("link", { name: /^least-ratio/ }).click();
  await sees(card(page, "Preview").getByRole("alert"), "Lifts a rule");
  await sees(card(page, "Preview"), "newly admitted");
  await sees(card(page, "Preview"), "which are rejected now");

  step("so does its shadow");
  await admin("policies/shadow", { digest: "least-ratio" });
  await sees(card(page, "Shadow report"), "began to count");
  await fetch(`${clientUrl}/billing/shadowed`);
  await sees(
    page.getByRole("table", { name: "Differences in routing" }),
    "/billing/shadowed",
  );
  await fitsPhone(page);
});
