import { expect, type Page } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, click, expectAccessible, submitDialog, test } from "./fixtures/browser";
import { CONTACTS, MARKUP } from "./fixtures/world";

const row = (page: Page, name: string) => page.locator("summary").filter({ hasText: name });

/** Returns the text that the open dialog shows under a label, and closes the dialog. */
async function takeShown(page: Page, name: string) {
  const text = await page.getByRole("figure", { name }).locator("pre").innerText();
  await click(page, "Done");
  return text;
}

/** Opens the dialog of a button, and confirms it with the button of the same name. */
async function confirm(page: Page, name: string) {
  await click(page, name);
  await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
}

test("a user with access to some fields is created, disabled, reset and ended", async ({ open, world }) => {
  const page = await open(world.tina, "people?text=acme-pia");
  await click(page, "New person");
  await page.getByLabel("Login", { exact: true }).fill("acme-pia");
  await page.getByLabel("Full name").fill(MARKUP);
  await click(page, "Add a role");
  for (const name of ["contacts", "only some fields", "city"])
    await page.getByRole("checkbox", { name, exact: true }).check();
  await expectAccessible(page);
  await click(page, "Create");
  const first = await takeShown(page, "First password");
  await expect(row(page, "acme-pia")).toHaveText(`acme-pia${MARKUP}reader on contacts:cityactive`);
  await world.tina.logIn("acme-pia", first);

  await page.keyboard.press("j");
  await page.keyboard.press("Enter");
  await confirm(page, "Disable");
  await expect(row(page, "acme-pia")).toContainText("disabled");
  await confirm(page, "Enable");
  await expect(row(page, "acme-pia")).toContainText("active");
  await click(page, "Set roles");
  await world.tina.request("PATCH", "/v1/users/acme-pia", { grants: [] });
  await page.getByRole("dialog").getByRole("button", { name: "Set roles" }).click();
  await expect(page.getByRole("dialog")).toContainText("Somebody has changed this meanwhile");
  await click(page, "Cancel");
  await expect(row(page, "acme-pia")).not.toContainText("reader");
  await confirm(page, "Set roles");
  await expect(page.getByRole("dialog")).toBeHidden();
  await confirm(page, "Reset password");
  await world.tina.logIn("acme-pia", await takeShown(page, "First password"));
  await click(page, "End account");
  await submitDialog(page, { "to confirm": "acme-pia" });
  await expect(page.getByText("Nobody matches.")).toBeVisible();
  await page.getByLabel("State").selectOption("left");
  await expect(row(page, "acme-pia")).toContainText("left");
});

test("a service account's secrets are shown once, and fail after it is disabled", async ({ open, world }) => {
  const page = await open(world.tina, "people?of=services");
  const read = async (secret: string) =>
    (await world.tina.try("GET", `${CONTACTS}/c-0`, undefined, { authorization: `Bearer ${secret}` })).status();
  await click(page, "New service account");
  await page.getByLabel("Name", { exact: true }).fill("acme-wallboard");
  await page.getByRole("checkbox", { name: "contacts" }).check();
  await page.getByLabel("Networks").fill("127.0.0.0/8, ::1/128");
  await click(page, "Create");
  const first = await takeShown(page, "Secret of acme-wallboard");
  expect(await read(first)).toBe(200);
  await row(page, "acme-wallboard").click();
  await confirm(page, "Rotate secret");
  const second = await takeShown(page, "Secret of acme-wallboard");
  expect([second === first, await read(second)]).toEqual([false, 200]);
  await expect(page.getByRole("dialog")).toBeHidden();
  await expect(page.locator("body")).not.toContainText("hfp_");
  await confirm(page, "Disable");
  await expect(row(page, "acme-wallboard")).toContainText("disabled");
  expect(await read(second)).toBe(401);
});

test("in strict mode a change waits for a second person, and is then carried out", async ({ open, world }) => {
  await world.admin.request("POST", "/v1/tenants", { name: "cask", continuity_class: 1 });
  const uma = await world.admin.hire("cask-uma", "Uma Reiter", { role: "tenant-admin" });
  const vic = await uma.hire("cask-vic", "Vic Amsel", { role: "tenant-admin" });
  await uma.request("PATCH", "/v1/tenants/cask/strict", { enabled: true });
  const page = await open(uma, "people?of=services");
  await expect(page.getByRole("note")).toContainText("need a second person (cask-vic)");
  await click(page, "New service account");
  await page.getByLabel("Name", { exact: true }).fill("cask-edge");
  await page.getByLabel("Role", { exact: true }).selectOption("firewall");
  await page.getByLabel("Networks").fill("192.0.2.0/24");
  await click(page, "Create");
  await expect(page.getByRole("status")).toContainText("Nothing has changed yet");
  await expect(page.getByText("waits for a second person")).toBeVisible();
  const { proposals } = await vic.request<Schema<"ProposalList">>("GET", "/v1/access/proposals");
  await vic.request("POST", `/v1/access/proposals/${proposals[0]?.id}`, { approve: true });
  await click(page, "Check again");
  await click(page, "Carry out");
  expect(await takeShown(page, "Secret of cask-edge")).toMatch(/^hfp_/);
  await expect(card(page, "Your proposals")).toBeHidden();
});

test("a rule is found, muted, and gets an exception that the node accepts", async ({ open, world }) => {
  const page = await open(world.ines, "rules?text=api_brute");
  await page
    .getByRole("row", { name: /api_brute_force / })
    .getByRole("link")
    .click();
  await card(page, "Runbook").getByRole("link", { name: "api_brute_force_succeeded" }).click();
  await expect(card(page, "Details")).toContainText("Nameapi_brute_force_succeeded");

  await page.evaluate(() => location.assign("#/rules?rule=mass_deletion"));
  await expect(card(page, "Details")).toContainText("Namemass_deletion");
  await click(page, "Write an exception");
  await page.getByLabel("User").fill('night*"job');
  await page.getByLabel("Reason").fill(MARKUP);
  await expect(page.getByRole("figure")).toContainText(String.raw`{"user.name":"night\\*\"job"}`);
  world.cluster.putRules("night.yml", await takeShown(page, "File"));
  await click(page, "Mute");
  await submitDialog(page, { Reason: "a migration" });
  await expect(page.getByText("muted until")).toBeVisible();
  await expectAccessible(page);

  await page.evaluate(() => location.assign("#/rules?of=mutes"));
  await page.getByRole("row", { name: "a migration" }).getByRole("button", { name: "Lift" }).click();
  await expect(page.getByText("Nothing is muted.")).toBeVisible();
  async function loaded() {
    const { exceptions } = await world.ines.request<Schema<"RuleExceptionList">>("GET", "/v1/detection/exceptions");
    return exceptions.filter(({ file }) => file === "night.yml");
  }
  await expect.poll(loaded, { intervals: [200] }).toMatchObject([{ rules: ["record_deleted"], narrowed: 1, line: 1 }]);
  expect((await world.ann.try("GET", "/v1/detection/exceptions")).status()).toBe(403);
  await page.getByRole("link", { name: "Exceptions" }).click();
  await expect(page.getByRole("row", { name: "night.yml" })).toContainText(`not for night*"job ${MARKUP}`);
});

test("a backup is requested, and every region shows its state", async ({ open, world }) => {
  const page = await open(world.admin, "backups");
  await click(page, "Back up now");
  await expect(page.getByText("The requested backup is written.")).toBeVisible();
  await expect(card(page, "Regions").getByRole("row")).toContainText([
    "Region",
    "euwritten",
    "usnot backed up",
    "apnot backed up",
  ]);
  await expectAccessible(page);
  expect(await world.admin.at(world.cluster.url("us-1")).request("GET", "/v1/backups?others=true")).toMatchObject({
    others: [
      { region: "eu", reported: true, last: { number: expect.any(Number) } },
      { region: "ap", reported: false },
    ],
  });
});
