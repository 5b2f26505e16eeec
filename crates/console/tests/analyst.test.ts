import { expect } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, click, expectAccessible, submitDialog } from "./fixtures/browser";
import { test } from "./fixtures/safe";
import type { User } from "./fixtures/users";

const SCANNER = "198.51.100.20";
const INTRUDER = "203.0.113.66";

function guess(analyst: User, ip: string, name: string, succeeds = false) {
  const statuses = [...Array(10).fill(2), ...(succeeds ? [1] : [])];
  const first = Date.now() - statuses.length;
  const login = { class_uid: 3002, activity_id: 1, user: { name }, src_endpoint: { ip } };
  return analyst.request(
    "POST",
    "/v1/events",
    statuses.map((status_id, index) => ({ ...login, status_id, time: first + index })),
  );
}

async function expectAlerts(analyst: User, ip: string, count: number) {
  const alerts = async () =>
    (await analyst.request<Schema<"AlertList">>("GET", `/v1/alerts?entity=address:${ip}`)).alerts;
  await expect.poll(alerts, { timeout: 90_000 }).toHaveLength(count);
}

test("an analyst finds a noisy rule, and saves an exception after its preview", async ({
  open,
  safe: { analyst, cto },
}) => {
  test.slow();
  for (const name of ["scan-1", "scan-2", "scan-3"]) await guess(analyst, SCANNER, name);
  await guess(analyst, "192.0.2.7", "root");
  await expectAlerts(analyst, SCANNER, 3);
  await expectAlerts(analyst, "192.0.2.7", 1);
  const page = await open(analyst);
  const noisy = card(page, "Noisiest rules").getByRole("row", { name: "Password guessing 4" });
  await expect(noisy).toBeVisible();
  await expectAccessible(page);
  await noisy.getByRole("link").click();
  await page.getByText("user:scan-1").click();
  await click(page, "Write an exception");
  await page.getByLabel("Address").fill(SCANNER);
  await page.getByLabel("Reason").fill("our own scanner");
  await click(page, "Save");
  await expect(page.getByRole("alert")).toContainText("select Preview first");
  await click(page, "Preview");
  await expect(card(page, "Preview")).toContainText("would have hidden 3 alerts.");
  await expectAccessible(page);
  await click(page, "Save");

  await test.step("a second person approves it", async () => {
    await expect(page.getByText(/second person/).first()).toBeVisible();
    const approver = await open(cto, "access?of=proposals");
    await approver.getByRole("article").filter({ hasText: SCANNER }).getByRole("button", { name: "Approve" }).click();
    await expect(approver.getByRole("article").filter({ hasText: SCANNER })).toContainText("Decided bytheo");
    await page.reload();
    await click(page, "Carry out");
  });

  await test.step("the rule ignores that address, and no other", async () => {
    const status = async () =>
      (await analyst.request<Schema<"RuleDetail">>("GET", "/v1/detection/rules/password_guessing")).status;
    await expect.poll(status, { timeout: 90_000 }).toMatch(/^on trial/);
    await page.goto(`${analyst.url}/console#/rules?rule=password_guessing`);
    await expect(card(page, "Exceptions")).toContainText(`not for ${SCANNER} our own scanner`);
    await click(page, "Activate now");
    await submitDialog(page, { Reason: "previewed" });
    await expect.poll(status, { timeout: 90_000 }).toMatch(/^in charge/);
    await guess(analyst, SCANNER, "scan-4");
    await guess(analyst, "192.0.2.8", "guest");
    await expectAlerts(analyst, "192.0.2.8", 1);
    await expectAlerts(analyst, SCANNER, 3);
  });
});

test("an analyst blocks an address from its incident, and closes that with a verdict", async ({
  open,
  safe: { analyst },
}) => {
  await guess(analyst, INTRUDER, "supervisor", true);
  await expectAlerts(analyst, INTRUDER, 2);
  const page = await open(analyst);
  await page.getByRole("link", { name: /^\d+ critical$/ }).click();
  await expect(page.getByRole("heading", { name: "Incidents", exact: true })).toBeVisible();
  await page.getByRole("link", { name: "Password guessing succeeded" }).click();
  await click(page, "Block an address");
  await expectAccessible(page);
  await click(page, "Block");
  await expect(card(page, "Blocked addresses")).toContainText(`${INTRUDER} until`);
  const blocklist = async () => (await analyst.try("GET", "/v1/blocklist")).text();
  expect(await blocklist()).toContain(INTRUDER);

  await click(page, "Close");
  await page.getByLabel("Verdict").selectOption("true positive");
  await submitDialog(page, { Cause: "a weak password", "Actions taken": "a new one" });
  await expect(card(page, "Details")).toContainText("Verdicttrue positive");
  await expectAccessible(page);

  await page.getByRole("link", { name: "Overview" }).click();
  await expect(card(page, "Most urgent incidents")).not.toContainText(INTRUDER);
  await click(page, `Lift the block of ${INTRUDER}`);
  await expect.poll(blocklist).not.toContain(INTRUDER);
});
