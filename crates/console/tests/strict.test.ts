import { expect } from "@playwright/test";
import { card, click, expectAccessible, submitDialog, test } from "./fixtures/browser";
import { PROVIDER } from "./fixtures/cluster";
import { Codes } from "./fixtures/users";

test("a linked approver logs in by single sign-on, enrols a second factor, and decides", async ({ open, world }) => {
  expect(PROVIDER, "HOLDFAST_PROVIDER names an OpenID provider, as by ./dev console test").toBeTruthy();
  await world.admin.request("POST", "/v1/tenants", { name: "bolt" });
  const tina = await world.admin.hire("bolt-tina", "Tina Roth", { role: "tenant-admin" });
  await tina.create("bolt-dora", "Dora Kent", []);
  const grants = [{ role: "tenant-admin" }, { role: "reader" }];
  await tina.request("PATCH", "/v1/users/bolt-dora", { sso_name: "dora", grants, change: "CHG-1042" });
  await tina.request("PATCH", "/v1/tenants/bolt/strict", { enabled: true });
  const propose = async (needs: string[]) => (await tina.try("PUT", "/v1/access/concept", { needs })).status();
  expect([await propose(["nda"]), await propose(["clearance"])]).toEqual([403, 403]);

  const page = await open(null, "access");
  await page.setExtraHTTPHeaders({ "x-name": "dora" });
  await click(page, "Log in with bolt");
  await expect(page.getByRole("heading", { name: "Add a second factor" })).toBeVisible();
  expect(new URL(page.url()).search).toBe("");
  await expectAccessible(page);
  const codes = new Codes(await page.locator("pre").innerText());
  await page.getByLabel("Code that the app shows").fill(await codes.next());
  await click(page, "Add the app");
  await expect(page.locator("pre")).toContainText(/\w{4}-\w{4}/);
  await click(page, "I have saved them");
  await click(page, "Log in with bolt");
  await page.getByLabel("code for bolt").fill(await codes.next());
  await click(page, "Log in with bolt");

  const proposal = (text: string) => page.getByRole("article").filter({ hasText: text });
  await expect(proposal('"nda"')).toContainText("replace the access policy");
  await expectAccessible(page);
  await proposal('"clearance"').getByRole("button", { name: "Refuse" }).click();
  await submitDialog(page, { Reason: "too much" });
  await expect(page.getByRole("link", { name: "Proposals (1)" })).toBeVisible();
  await proposal('"nda"').getByRole("button", { name: "Approve" }).click();
  await expect(proposal('"nda"')).toContainText("bolt-tina carries it out");
  expect(await propose(["nda"])).toBe(200);

  await page.getByRole("link", { name: "bolt-dora" }).click();
  await expect(card(page, "Roles")).toContainText(/reader assigned directly withheld in strict mode/);
});

test("a single sign-on callback from another tab's login is ignored", async ({ open, world }) => {
  const page = await open(null);
  await page.goto(`${world.cluster.url()}/console?state=other&error_description=Call+this+number`);
  await expect(page.getByRole("alert")).toHaveText("This login did not begin in this tab: begin again.");
});
