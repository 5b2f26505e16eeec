import { readFileSync } from "node:fs";
import { expect, type Page } from "@playwright/test";
import { card, click, expectAccessible, submitDialog, test } from "./fixtures/browser";
import { MARKUP } from "./fixtures/world";

const RECORDS = "/v1/tenants/acme/tables/tickets/records";

const CSV = `key;Caller;at;visits
t-1;Änne Müller;2026-12-18T09:00:00Z;3
t-2;'=1+1;2026-12-18T10:00:00Z;9007199254740993
t-3;Zoe;2026-12-19T09:00:00Z;1.000
t-4;;2026-12-19T10:00:00Z;2
t-5;anna;2026-12-19T11:00:00Z;4
`;

const follow = (page: Page, name: string) => page.getByRole("link", { name, exact: true }).click();

async function download(page: Page, format: string) {
  await click(page, "Export");
  await page.getByLabel("Format").selectOption(format);
  const saved = page.waitForEvent("download");
  await click(page, "Download");
  return readFileSync(await (await saved).path(), "utf8");
}

test("a table is made, filled, searched, edited, summed, exported, changed and dropped", async ({ open, world }) => {
  const dev = await world.admin.hire("acme-dev", "Dev Rao", { role: "tenant-admin" }, { role: "agent" });
  const page = await open(dev, "tables");
  const dialog = page.getByRole("dialog");
  const keys = card(page, "Records").getByRole("rowheader");

  await test.step("create", async () => {
    await click(page, "New table");
    for (const [index, [name, kind]] of Object.entries({ name: "text", at: "time", visits: "int" }).entries()) {
      if (index) await click(page, "Another field");
      const inputs = dialog.getByRole("group", { name: `Field ${index + 1}` });
      await inputs.getByLabel("Field").fill(name);
      await inputs.getByLabel("Type").selectOption(kind);
    }
    await dialog.getByLabel("Required").first().check();
    await dialog.getByLabel("Merge rule").last().selectOption("counter");
    await expectAccessible(page);
    await submitDialog(page, { Name: "tickets" });
    await click(page, "New index");
    await dialog.getByLabel("Column 1").selectOption("words(name)");
    await submitDialog(page, {});
    await expect(card(page, "Indexes")).toContainText(/words\(name\)\s*ready/);
  });

  await test.step("import", async () => {
    await follow(page, "Records");
    await follow(page, "Import");
    await page.getByLabel("CSV with").setInputFiles({ name: "a.csv", mimeType: "text/csv", buffer: Buffer.from(CSV) });
    await expect(page.getByText('Choose a field for "Caller"')).toBeVisible();
    await page.getByLabel("Caller").selectOption("name");
    await click(page, "Import 4 of 5 rows");
    await expect(card(page, "Preview")).toContainText("Imported 3 of 5 rows");
    await expect(card(page, "2 rows left out").locator("tbody tr")).toHaveText([/^4visits: "1.000"/, /^5name: /]);
    await expectAccessible(page);
    const buffer = Buffer.from("key,name\nt-5,anna\n");
    await page.getByLabel("CSV with").setInputFiles({ name: "b.csv", mimeType: "text/csv", buffer });
    await page.getByLabel("Existing records").selectOption("replace");
    await expect(page.getByRole("button", { name: "Import 1 row" })).toBeDisabled();
    await click(page, "Dry run");
    await expect(card(page, "Preview")).toContainText("would be removed or reset: 1 of at, 1 of visits.");
    await page.getByLabel("Existing records").selectOption("merge");
    await click(page, "Import 1 row");
    await expect(card(page, "Preview")).toContainText("Imported 1 row: 0 new, 0 changed, 1 the same.");
    await follow(page, "Show the records");
  });

  await test.step("sort, search and export", async () => {
    await follow(page, "name");
    await click(page, "Add the index");
    await expect(keys).toHaveText(["t-2", "t-5", "t-1"]);
    expect(await download(page, "csv")).toContain("\nt-2,'=1+1,2026-12-18T10:00:00.000Z,9007199254740993\n");
    await page.getByLabel("Search").fill("mul ann");
    await page.keyboard.press("Enter");
    await expect(keys).toHaveText(["t-1"]);
    await expect(card(page, "Records")).toContainText("1 record");
    await expectAccessible(page);
    const line = { key: "t-1", name: "Änne Müller", at: "2026-12-18T09:00:00.000Z", visits: "3" };
    expect(JSON.parse(await download(page, "ndjson"))).toEqual(line);
    await page.getByLabel("Search").press("Escape");
    await expect(keys).toHaveCount(3);
    await page.goBack();
    await expect(keys).toHaveText(["t-1"]);
  });

  await test.step("edit beside somebody else, create and delete", async () => {
    await click(page, "Edit t-1");
    await dev.request("PATCH", `${RECORDS}/t-1`, { set: { name: MARKUP } }, { "if-match": "*" });
    await dialog.getByLabel("at", { exact: true }).fill("2026-12-19T08:30");
    await dialog.getByLabel("Add to visits").fill("2");
    await click(page, "Save");
    await expect(dialog.getByRole("alert")).toContainText(`name is now "${MARKUP}"`);
    await click(page, "Save");
    await expect(page.getByText("No record matches.")).toBeVisible();
    const fields = { name: MARKUP, at: Date.parse("2026-12-19T08:30Z"), visits: 5 };
    expect(await dev.request("GET", `${RECORDS}/t-1`)).toMatchObject({ fields });
    await click(page, "New record");
    await submitDialog(page, { name: "Passing" });
    await expect(card(page, "Now")).toContainText("Passing");
    await click(page, "Delete");
    await submitDialog(page, {});
    await expect(card(page, "Now")).toContainText("There is no such record.");
  });

  await test.step("sum", async () => {
    await follow(page, "SQL");
    await page.getByLabel("Table").selectOption("tickets");
    await follow(page, "Daily visits by name");
    await expect(card(page, "3 rows")).toContainText(`2026-12-19 00:00:00${MARKUP}5`);
    await follow(page, "Records by day");
    await expect(card(page, "Plot").getByRole("img")).toHaveAccessibleName("Lines of records at 2 times");
    await expectAccessible(page);
    expect(await download(page, "csv")).toBe("day,records\n2026-12-18T00:00:00.000Z,1\n2026-12-19T00:00:00.000Z,2\n");
  });

  await test.step("change a rule", async () => {
    await follow(page, "Tables");
    await follow(page, "tickets");
    await click(page, "Change name");
    await dialog.getByLabel("Greatest length").fill("10");
    await click(page, "Change");
    await expect(card(page, "Records in the way").getByRole("rowheader")).toHaveText(["t-1"]);
    await expect(card(page, "Fields")).not.toContainText("max length");
    await dialog.getByLabel("Make the change anyway").check();
    await submitDialog(page, {});
    await expect(card(page, "Fields")).toContainText("required; max length 10");
  });

  await test.step("an administrator without records opens on the tables, and drops and restores one", async () => {
    const tina = await open(world.tina);
    await follow(tina, "tickets");
    await expectAccessible(tina);
    await click(tina, "Drop the table");
    await submitDialog(tina, {});
    await click(tina, "Restore tickets");
    await expect(card(tina, /^Tables/)).toContainText("tickets");
  });
});
