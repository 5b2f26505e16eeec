import { expect } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, click, expectAccessible, test } from "./fixtures/browser";
import { CONTACTS, conflict, MARKUP } from "./fixtures/world";

test("a conflict's losing write is restored, and the audit log proves who did it", async ({ open, world }) => {
  const { key, lost, won } = await conflict(world, "moved");
  const page = await open(world.ann);
  await page.getByLabel("Filter").fill('city = "Turin"');
  await page.keyboard.press("Enter");
  await expect(card(page, "Records").getByRole("rowheader")).toHaveText(["c-2"]);
  await card(page, "Conflicts")
    .getByRole("link", { name: `${key}: city` })
    .click();
  await expect(card(page, "Conflicts")).toContainText(new RegExp(`Won.*${won}current.*Lost.*${lost}`));

  const set = { name: MARKUP, visits: "9007199254740993" };
  await world.ann.request("PATCH", `${CONTACTS}/${key}`, { set }, { "if-match": "*" });
  await click(page, "Restore this value");
  await expect(page.getByText("The record has changed. Reload")).toBeVisible();
  for (const value of Object.values(set)) await expect(card(page, "Now")).toContainText(value);
  await click(page, "Restore this value");
  await expect(card(page, "History").getByRole("row", { name: "city" })).toContainText(
    new RegExp(`city${lost}${won}.*Bern`),
  );
  await expectAccessible(page);

  await page.getByRole("link", { name: "Who saw or changed this?" }).click();
  await expect(card(page, "Entries")).toContainText(/acme-ann.*record.view/);
  await page.getByText("record.patch").first().click();
  await expect(card(page, "Entries")).toContainText(new RegExp(`Old.*${won}.*New.*${lost}.*Proven in this browser`));
  await expectAccessible(page);
  await page.getByText("record.patch").first().click();
  for (const row of await page.getByText("record.patch").all()) await row.click();
  await expect(card(page, "Entries")).toContainText(set.visits);
  await page.getByRole("link", { name: "as queries" }).click();
  await expect(card(page, "Entries")).toContainText(/acme-ann.*record.query/);
  await expect(page.getByLabel("Record key")).toHaveValue(key);
});

test("forged proofs fail, and a tenant gets none for the entries of others", async ({ open, world }) => {
  const { entries } = await world.sam.request<Schema<"AuditList">>("GET", "/v1/audit/entries?tenant=platform&limit=5");
  expect(entries).toHaveLength(5);
  for (const entry of entries) {
    const path = `/v1/audit/logs/${entry.log}/proofs/${entry.index}`;
    expect((await world.ann.try("GET", path)).status()).toBe(404);
  }
  const page = await open(world.sam, "audit?actor=ines&action=login");
  const forgeries: [string, (proof: Schema<"AuditProof">) => object][] = [
    ["the log contains a different entry", ({ leaf }) => ({ leaf: leaf.replace("ines", "sam") })],
    ["the hashes lead to a different root", ({ leaf }) => ({ leaf: `${leaf} ` })],
    ["the hashes lead to a different root", ({ hashes }) => ({ hashes: [...hashes, hashes[0]] })],
    ["the signature of the checkpoint is invalid", ({ checkpoint }) => ({ checkpoint: `x${checkpoint}` })],
    ["Proven in this browser", () => ({})],
  ];
  const row = page.locator("details").first();
  for (const [verdict, forge] of forgeries) {
    await page.route("**/proofs/*", async (route) => {
      const proof = await world.sam.request<Schema<"AuditProof">>("GET", new URL(route.request().url()).pathname);
      await route.fulfill({ json: { ...proof, ...forge(proof) } });
    });
    await row.locator("summary").click();
    await expect(row).toContainText(verdict);
    await row.locator("summary").click();
    await expect(row).not.toContainText(verdict);
  }
  await click(page, "Verify all logs");
  await expect(page.getByRole("dialog").getByText("intact")).toHaveCount(3);
});

test("large numbers keep their digits, and an agreement's limit on pages is explained", async ({ open, world }) => {
  await world.admin.request("POST", "/v1/tenants", { name: "dune", continuity_class: 1 });
  const eva = await world.admin.hire("dune-eva", "Eva Lang", { role: "tenant-admin" }, { role: "agent" });
  const large = "9007199254740993";
  const post = (path: string, data: object) => {
    const json = Buffer.from(JSON.stringify(data).replaceAll(`"${large}"`, large));
    return eva.request("POST", `/v1/tenants/dune/${path}`, json, { "content-type": "application/json" });
  };
  const kinds = [
    { name: "ids", kind: "list" },
    { name: "info", kind: "map" },
    { name: "total", kind: "int", maximum: large },
  ];
  await post("tables", { name: "orders", fields: kinds });
  const put = { op: "put", table: "orders", fields: { ids: [large], info: { id: large } } };
  await post("transactions", { operations: Array.from({ length: 51 }, (_, index) => ({ ...put, key: `o-${index}` })) });
  const page = await open(eva, "tables?table=orders");
  await expect(card(page, "Fields")).toContainText(`maximum ${large}`);
  await page.getByRole("link", { name: "Records" }).click();
  await expect(page.getByRole("row", { name: "o-0" })).toContainText(`${large}{"id":${large}}`);

  await eva.request("PUT", "/v1/registers/categories/orders", { fields: { "*": "contact" } });
  await eva.request("PUT", "/v1/registers/application/dune-eva", { fields: { purpose: "sales" } });
  const fields = {
    controller: "Dune",
    signed: "2026-01-05",
    purposes: "sales",
    categories: "contact",
    regions: "eu,us,ap",
  };
  await eva.request("PUT", "/v1/registers/agreement/dpa", { fields, expires_ms: Date.UTC(2999, 0) });
  await page.getByRole("link", { name: "Next page" }).click();
  await expect(card(page, "Records")).toContainText("allows further pages only of a search");
  await page.getByLabel("Search").fill("o-");
  await click(page, "Find");
  await page.getByRole("link", { name: "Next page" }).click();
  await expect(card(page, "Records").getByRole("rowheader")).toHaveText(["o-9"]);
});
