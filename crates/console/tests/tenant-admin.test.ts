import { readFileSync } from "node:fs";
import { expect, type Page } from "@playwright/test";
import { card, click, expectAccessible, type Open, submitDialog } from "./fixtures/browser";
import { acknowledge, join, registerDevice, type Safe, test } from "./fixtures/safe";

const TABLES = "/v1/tenants/acme/tables";

const follow = (page: Page, name: string) => page.getByRole("link", { name, exact: true }).click();

const choose = (page: Page, label: string, option: string) =>
  page.getByRole("dialog").getByLabel(label).selectOption(option);

/** Lets the CTO approve the page's proposal, and carries it out after a reload, as on another day. */
async function carryOut(page: Page, open: Open, { approvers }: Safe, change?: RegExp) {
  await expect(card(page, "Your proposals")).toContainText("waits for a second person");
  await expect(page.getByRole("alert")).toHaveCount(0);
  const theirs = await open(approvers[1], "access?of=proposals");
  if (change) await expect(theirs.getByRole("listitem").filter({ hasText: ", and becomes " })).toHaveText([change]);
  await click(theirs, "Approve");
  await expect(theirs.getByText("acme-tina carries it out")).toBeVisible();
  await theirs.close();
  await page.reload();
  await click(page, "Carry out");
  await expect(card(page, "Your proposals")).toBeHidden();
}

test("an administrator makes a table, and gives it to a new group with a new member", async ({ open, safe }) => {
  test.slow();
  const page = await open(safe.admin, "people?of=groups");
  await test.step("make a group", async () => {
    await click(page, "New group");
    await choose(page, "Owner", "acme-olga");
    await click(page, "Add a role");
    await page.getByRole("checkbox", { name: "calls" }).check();
    await submitDialog(page, { Name: "quality", Purposes: "support" });
    await expectAccessible(page);
    await carryOut(page, open, safe);
  });

  await test.step("make a table, classify it, and give it to the group", async () => {
    await follow(page, "Tables");
    await click(page, "New table");
    await page.getByLabel("Field", { exact: true }).fill("topic");
    await submitDialog(page, { Name: "complaints" });
    await carryOut(page, open, safe);
    await follow(page, "complaints");
    await expect(card(page, "Categories")).toContainText("hidden from every role");
    await click(page, "Set categories");
    await choose(page, "Default", "contact");
    await submitDialog(page, {});
    await expectAccessible(page);
    await carryOut(page, open, safe);
    await click(page, "Give to a group");
    await choose(page, "Group", "quality");
    await submitDialog(page, {});
    await carryOut(page, open, safe, /^groups\.quality\.roles is .*calls.*, and becomes .*complaints/);
    await expect(card(page, "Groups")).toContainText("reader on calls; complaints");
  });

  await test.step("prepare a person, who then reads the table", async () => {
    await follow(page, "People");
    await click(page, "New person");
    await page.getByLabel("Login", { exact: true }).fill("acme-pia");
    await page.getByLabel("Full name").fill("Pia Sommer");
    await click(page, "Create");
    const pia = await safe.admin.firstLogin("acme-pia", await page.locator("pre").innerText());
    await click(page, "Done");
    await page.getByText("Pia Sommer").click();
    await click(page, "Set superior");
    await choose(page, "Superior", "acme-sue");
    await submitDialog(page, {});
    await acknowledge(pia);
    await expect(join(pia, "quality", "support", safe.approvers)).rejects.toThrow("is not on record");
    const owners = await open(safe.approvers[2]);
    await click(owners, "Grant");
    await expect(owners.getByText("is missing or has expired: an administrator selects Attest")).toBeVisible();
    for (const Document of ["Passport", "Signed NDA"]) {
      await click(page, "Attest");
      await submitDialog(page, { Document });
      await expect(page.getByText(Document, { exact: true })).toBeVisible();
    }
    await expectAccessible(page);
    await registerDevice(safe.admin, "acme-pia");
    await click(owners, "Grant");
    await expect(owners.getByText("done")).toBeVisible();
    await safe.clerk.request("PUT", `${TABLES}/complaints/records/c-1`, { fields: { topic: "A long wait" } });
    await expect(card(await open(pia, "data?table=complaints"), "Records")).toContainText("A long wait");
  });

  await test.step("a proposed password is not stored in the browser", async () => {
    await click(page, "Reset password");
    await submitDialog(page, {});
    const kept = () => page.evaluate(() => JSON.parse(localStorage.proposed));
    expect(await kept()).toMatchObject([{ body: "{}" }]);
    await carryOut(page, open, safe);
    await expect(page.getByRole("figure", { name: "First password of acme-pia" })).toBeVisible();
    expect(await kept()).toEqual([]);
  });
});

test("an administrator and the request's owner answer a data subject", async ({ open, safe }) => {
  const record = (key: string) => `${TABLES}/calls/records/${key}`;
  const status = async (key: string) => (await safe.clerk.try("GET", record(key))).status();
  const hers = '{"fields":{"caller":"Mia Rossi","number":"+41445550102","forwarded":[9007199254740993]}}';
  await safe.clerk.request("PUT", record("hers"), Buffer.from(hers), { "content-type": "application/json" });
  await safe.clerk.request("PUT", record("other"), { fields: { caller: "A neighbour of Mia Rossi" } });

  const page = await open(safe.admin);
  await follow(page, "Data subjects");
  await click(page, "New request");
  await choose(page, "Right", "erasure");
  await choose(page, "Owner", "acme-dana");
  await submitDialog(page, { Reference: "ticket-4711" });

  const owners = await open(safe.clerk);
  await follow(owners, "Data subjects");
  await follow(owners, "ticket-4711");
  await owners.getByLabel("phone numbers").fill("044 555 01 02\nMia Rossi");
  await click(owners, "Search");
  const other = owners.getByRole("row", { name: "other" });
  await expect(other).toContainText("undecided");
  await click(owners, "Export");
  await expect(owners.getByRole("status")).toContainText("1 match is undecided: select Include or Leave out");
  await expectAccessible(owners);
  await other.getByRole("button", { name: "Leave out" }).click();
  await expect(owners.getByRole("table")).not.toContainText("undecided");
  const download = owners.waitForEvent("download");
  await click(owners, "Export");
  const file = readFileSync(await (await download).path(), "utf8");
  expect(JSON.parse(file)).toMatchObject({ calls: [{ key: "hers" }] });
  expect(file).toContain("9007199254740993");

  await click(page, "Restrict");
  await submitDialog(page, {});
  await expect(page.getByText(/restricted 1 record$/)).toBeVisible();
  await click(page, "Lift the restriction");
  await submitDialog(page, {});
  await carryOut(page, open, safe);
  await click(page, "Erase");
  await submitDialog(page, { "to confirm": "ticket-4711" });
  await expect.poll(() => status("hers")).toBe(404);
  expect(await status("other")).toBe(200);
  await expectAccessible(page);
  await click(page, "Close");
  await submitDialog(page, { answered: "confirmed by mail" });
  await follow(page, "All requests");
  await expect(page.getByRole("row", { name: "ticket-4711" })).toContainText("answered");
});
