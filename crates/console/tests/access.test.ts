import { expect } from "@playwright/test";
import { card, click, expectAccessible, submitDialog, test } from "./fixtures/browser";
import { MARKUP, requestAccess } from "./fixtures/world";

test("access is requested, signed and granted, and shows only its tables and fields", async ({ open, world }) => {
  const carol = await open(world.carol);
  await click(carol, "Request access");
  await carol.getByLabel("Group").selectOption("support");
  await expectAccessible(carol);
  await submitDialog(carol, { Reason: `I join the help desk ${MARKUP}` });
  await expect(carol.getByRole("article")).toContainText("waits for the superior");
  await requestAccess(world.carol, "billing", "curiosity", true);
  await carol.reload();
  await click(carol, "Submit");
  await expect(carol.getByText("waits for the superior")).toHaveCount(2);

  const olga = await open(world.olga);
  await expect(olga.getByText(`I join the help desk ${MARKUP}`)).toBeVisible();
  await expectAccessible(olga);
  await olga.getByLabel("Select all").check();
  await click(olga, "Sign 2 selected");
  await expect(olga.getByRole("button", { name: "Approve" })).toHaveCount(2);
  await olga.getByRole("article").filter({ hasText: "billing" }).getByRole("button", { name: "Refuse" }).click();
  await submitDialog(olga, { Reason: "not her job" });
  await expect(olga.getByRole("article")).toHaveCount(1);
  await click(olga, "Approve");
  await click(olga, "Grant");
  await expect(olga.getByText("No request is waiting for your signature.")).toBeVisible();

  await carol.getByRole("link", { name: "Data" }).click();
  await expect(carol.getByRole("columnheader")).toHaveText(["Key", "name", "city", "Changed"]);
  await expect(carol.getByRole("main")).not.toContainText(/payroll|phone/);
  await carol.getByRole("link", { name: "Access" }).click();
  await click(carol, "Relinquish");
  await submitDialog(carol, { Reason: "done" });
  await expect(carol.getByRole("heading", { name: "Log in" })).toBeVisible();
});

test("emergency access, roles and the access log can be reviewed", async ({ open, world }) => {
  const page = await open(world.ann, "access");
  await click(page, "Request access");
  await page.getByLabel("Emergency").check();
  await submitDialog(page, { Reason: "salaries are stuck" });
  const olga = await open(world.olga, "access?of=review");
  await expect(olga.getByRole("article")).toContainText(/emergency.*salaries are stuck/);
  await click(olga, "Confirm");
  await expect(olga.getByText("No grant is due for your review.")).toBeVisible();

  const tina = await open(world.tina, "access?of=review");
  const row = tina.getByRole("row", { name: "acme-ann" });
  await row.getByRole("button", { name: "Keep" }).click();
  await expect(tina.getByText("Kept the roles of acme-ann")).toBeVisible();

  await page.getByRole("link", { name: "Reviews" }).click();
  await page.getByText("Access to records").click();
  await expect(card(page, "Logs")).toContainText("Region eu");
  await expectAccessible(page);
  await page.getByRole("button", { name: "Sign the review" }).click();
  await expect(page.getByText("The review is signed")).toBeVisible();
});
