import { expect } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, click, expectAccessible } from "./fixtures/browser";
import { test } from "./fixtures/safe";

test("an operator starts from the status, and sees each node's load", async ({ open, safe: { operator } }) => {
  const page = await open(operator);
  await expect(card(page, "Findings")).toBeVisible();
  const checked = page.waitForResponse("**/v1/status");
  await click(page, "Check again");
  const { findings }: Schema<"StatusReport"> = await (await checked).json();
  await expect(page.locator("tbody tr")).toContainText(findings.map(({ text }) => text));
  await expect(page.getByRole("row", { name: "no escalation policy" })).toContainText("paging");
  await expectAccessible(page);

  await page.getByRole("link", { name: "disks" }).click();
  for (const plot of ["Processor", "Memory", "Disk"])
    await expect(card(page, plot).getByRole("img")).toHaveAccessibleName(/eu-1 [0.]*[1-9]/);
  await expect(card(page, "Errors").getByRole("img")).toHaveAccessibleName(/eu-1 \d/);
  await expectAccessible(page);
});

test("an operator sees sizes and slow queries, without their keys", async ({ open, safe: { operator, clerk } }) => {
  const record = "/v1/tenants/acme/tables/calls/records/private-key";
  await clerk.request("PUT", record, { fields: { caller: "Grace" } });
  // A quota makes reads wait, however fast the machine is.
  const limit = (quota: Schema<"Quota">) => operator.request("PATCH", "/v1/tenants/acme", { quota });
  await limit({ requests_per_second: 2 });
  await expect(async () => {
    await Promise.all(Array.from({ length: 6 }, () => clerk.try("GET", record)));
    const { slow } = await operator.request<Schema<"ClusterUsage">>("GET", "/v1/cluster/usage");
    expect(slow.some(({ table, route }) => table === "calls" && route.endsWith("{key}"))).toBe(true);
  }).toPass();
  await limit({});

  const page = await open(operator, "usage");
  await card(page, "Largest tenants").getByText("acme").click();
  await expect(card(page, "Largest tenants").getByRole("row", { name: "calls" })).toContainText(/calls[1-9][\d.]* k?B/);
  await expect(card(page, "Slow queries")).toContainText("acmeGET tables/calls/records/{key}");
  await expect(page.getByRole("main")).not.toContainText("private-key");
  await clerk.request("DELETE", record, undefined, { "if-match": "*" });
  await expectAccessible(page);
});

test("a full backup begins a new span of restore points", async ({ open, safe: { operator } }) => {
  const page = await open(operator, "backups");
  const spans = card(page, "Restore points").getByRole("row", { name: "files not checked here" });
  await expect(spans.first()).toBeVisible();
  const before = await spans.count();
  await click(page, "Full backup");
  await expect(spans).toHaveCount(before + 1);
  await expectAccessible(page);
});

test("a file that was deleted before its backup needs no action", async ({ open, safe: { operator } }) => {
  const real = await operator.request<object>("GET", "/v1/backups");
  const page = await open(operator);
  const recordings = { through: 1, missing: 0, purged: 2 };
  await page.route("**/v1/backups?others=true", (route) => route.fulfill({ json: { ...real, recordings } }));
  await page.getByRole("link", { name: "Backups", exact: true }).click();
  await expect(card(page, "Recordings")).toContainText("2 filesA deleted file needs no action");
});
