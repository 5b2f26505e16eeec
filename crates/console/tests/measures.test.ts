import { readFileSync } from "node:fs";
import { expect, type Page } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { click, expectAccessible, submitDialog, test } from "./fixtures/browser";
import { MARKUP } from "./fixtures/world";

type Assessment = Schema<"Assessment">;

const rows = (page: Page) => page.locator("summary.measure");

test("measures are listed, filtered and exported for a tenant, and a sample is marked", async ({ open, world }) => {
  const { measures } = await world.sam.request<Assessment>("GET", "/v1/controls");
  const page = await open(world.sam, "measures");
  await expect(rows(page)).toHaveCount(measures.length);
  await expect(page.getByRole("note")).toHaveCount(0);
  await page.getByLabel("Class", { exact: true }).selectOption("organisational");
  await expect(rows(page)).toHaveCount(measures.filter((measure) => measure.class === "organisational").length);

  const policy = "/v1/registers/policy/made-up";
  await world.tina.request("PUT", policy, { fields: { subject: "other" }, sample: true });
  await page.getByLabel("Tenant", { exact: true }).fill("acme");
  await click(page, "Find");
  await expect(page.getByText("of tenant acme")).toBeVisible();
  await expect(page.getByRole("note")).toContainText("Sample company");
  await expectAccessible(page);
  await click(page, "Export");
  await page.getByLabel("Document", { exact: true }).selectOption("soa");
  const [file] = await Promise.all([page.waitForEvent("download"), submitDialog(page, { "First day": "2020-01-01" })]);
  expect(file.suggestedFilename()).toBe("acme-soa.csv");
  expect(readFileSync(await file.path(), "utf8")).toContain("SAMPLE COMPANY");
  await world.tina.request("DELETE", policy);

  const own = await open(world.tina, "measures?class=enforced");
  await expect(own.getByText("of tenant acme")).toBeVisible();
  await expect(own.getByLabel("Tenant", { exact: true })).toHaveCount(0);
  const probed = measures.find((measure) => measure.class === "enforced" && measure.checks[0]?.kind === "probe");
  await rows(own)
    .filter({ has: own.getByText(`${probed?.id}`, { exact: true }) })
    .click();
  await own.getByText("The requests of the probes").click();
  await expect(own.getByRole("heading", { name: probed?.checks[0]?.name, exact: true })).toBeVisible();
});

test("only satisfied measures are green, and attestations never are", async ({ open, world }) => {
  // A new cluster has few of the states, so the page gets each of them in place of the real ones.
  const real = await world.sam.request<Assessment>("GET", "/v1/controls");
  const states = ["satisfied", "failed", "no-evidence", "risk-accepted", "not-applicable", "waiting", "satisfied"];
  const check = { name: "one", holds: "It holds.", state: "passed", detail: MARKUP, at_ms: real.at_ms, sample: false };
  const measures = states.map((state, index) => ({
    ...real.measures[index],
    state,
    in_part: index === 6,
    checks: ["probe", "attestation"].map((kind) => ({ ...check, kind })),
    exception: state === "risk-accepted" ? { reason: MARKUP, author: "ann", approver: "bob", until_ms: 2e12 } : null,
  }));
  const page = await open(world.sam, "account");
  await page.route("**/v1/controls", (route) => route.fulfill({ json: { ...real, measures } }));
  await page.getByRole("link", { name: "Measures" }).click();
  const green = page.getByRole("main").locator("[data-tone=good]");
  await expect(green).toHaveText(["1 satisfied", "satisfied"]);
  await expect(page.getByRole("link", { name: "1 in part" })).toBeVisible();

  await page.getByRole("link", { name: "1 risk accepted" }).click();
  await expect(rows(page)).toHaveCount(1);
  await rows(page).click();
  await expect(page.getByText("Requested by ann, approved by bob, until 2033-05-18")).toBeVisible();
  await expect(page.getByText(MARKUP)).toHaveCount(3);
  await expect(page.locator(".finding .badge")).toHaveText(["passed", "attested"]);
  await expect(green).toHaveText(["1 satisfied", "passed"]);
  await expectAccessible(page);
  await page.getByLabel("Words", { exact: true }).fill("no-such-word");
  await click(page, "Find");
  await expect(page.getByText("No measure matches.")).toBeVisible();
});
