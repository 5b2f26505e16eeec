import { readFileSync } from "node:fs";
import { expect } from "@playwright/test";
import { inputTime } from "../src/lib/format";
import { card, click, expectAccessible } from "./fixtures/browser";
import { test } from "./fixtures/safe";

/** Waits until a new second has begun, and returns it as the browser writes it. */
async function nextSecond() {
  const ms = Math.ceil((Date.now() + 1) / 1000) * 1000;
  await expect.poll(Date.now).toBeGreaterThan(ms);
  return inputTime(ms).replace(/:00$/, "");
}

test("an auditor filters the log by period and outcome", async ({ open, safe: { auditor, analyst, clerk, admin } }) => {
  expect((await clerk.try("GET", "/v1/cluster/usage")).status()).toBe(403);
  const from = await nextSecond();
  await analyst.request("GET", "/v1/blocks");
  expect((await analyst.try("GET", "/v1/cluster/usage")).status()).toBe(403);
  const before = await nextSecond();
  expect((await admin.try("GET", "/v1/cluster/usage")).status()).toBe(403);

  const page = await open(auditor);
  const entries = (hasText: string) => card(page, "Entries").locator("summary").filter({ hasText });
  await page.getByLabel("Outcome").selectOption("denied");
  await expect(entries("usage")).toContainText(["acme-tina", "ines", "acme-dana"]);
  await page.getByLabel("From").fill(from);
  await page.getByLabel("Before").fill(before);
  await click(page, "Find");
  await expect(entries("usage")).toHaveText([/ines.*denied/]);
  await expectAccessible(page);

  await page.getByLabel("User").fill("ines");
  await page.getByLabel("Outcome").selectOption("success");
  await expect(page.getByText("No entry matches")).toBeVisible();
  await page.getByLabel("With looks at pages").check();
  await click(page, "Find");
  await expect(entries("ines")).toHaveText([/viewblocks/]);
  await page.getByLabel("User").fill("Ines");
  await click(page, "Find");
  await expect(page.getByText("write 'ines'")).toBeVisible();
});

test("an auditor reads the registers, and downloads the report", async ({ open, safe: { auditor } }) => {
  const page = await open(auditor, "registers");
  await page.getByText("Security policy", { exact: true }).click();
  await expect(card(page, "Entries")).toContainText(/Acknowledged by.*ines/);
  await page.getByLabel("Register", { exact: true }).selectOption("recipient");
  await page.getByText("Alpine Vault").click();
  await expect(card(page, "Entries")).toContainText("countryAT");
  await expect(page.getByRole("row", { name: "ISO 27001" })).toContainText("ada");
  await expectAccessible(page);

  await page.getByRole("link", { name: "Audit", exact: true }).click();
  await click(page, "Download the report");
  const [download] = await Promise.all([page.waitForEvent("download"), click(page, "Download")]);
  expect(download.suggestedFilename()).toMatch(/^cluster-.*\.html$/);
  expect(readFileSync(await download.path(), "utf8")).toContain("tom-10.1");
});
