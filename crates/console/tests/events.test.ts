import { expect } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, click, expectAccessible, submitDialog, test } from "./fixtures/browser";
import { archived, MARKUP, traffic } from "./fixtures/world";

test("an event is found by text, SQL and a rule, and links to its user's other events", async ({ open, world }) => {
  const user = 'zoe "the boss" (or x)';
  const message = `opened the vault ${MARKUP} ${"and went on ".repeat(40)}to the end`;
  await world.ines.request(
    "POST",
    "/v1/events",
    [message, "left the building"].map((message) => ({ user, message, host: "door-1", product: "doors" })),
  );
  await archived(world.ines, "host:door-1", 2);
  const page = await open(world.ines, "events?q=(");
  await expect(page.getByRole("alert")).toContainText("a term is missing");
  await page.keyboard.press("/");
  await expect(page.getByLabel("Search terms")).toBeFocused();
  await page.getByLabel("Search terms").fill("vault");
  await page.keyboard.press("Enter");
  // A second note shows once another test has put a tenant into strict mode.
  await expect(
    page.getByRole("note").filter({ hasText: "were left out: they are for the role auditor" }),
  ).toBeVisible();
  await page.getByText(message).click();
  await expectAccessible(page);
  await page.getByRole("link", { name: "More of user" }).click();
  await expect(card(page, "All matches")).toContainText("left the building");

  await page.goBack();
  await page.getByRole("link", { name: "SQL" }).click();
  await page.getByLabel("SELECT over").fill("SELECT host, count(*) AS n FROM events WHERE host = 'door-1' GROUP BY 1");
  await page.keyboard.press("Control+Enter");
  await expect(page.getByRole("cell")).toHaveText(["door-1", "2"]);

  await page.getByRole("link", { name: "Hunt" }).click();
  await page
    .getByLabel("A Sigma rule")
    .fill("title: Leaver\nlogsource: {product: doors}\ndetection: {s: {message|contains: left}, condition: s}");
  await click(page, "Hunt");
  await card(page, "It would have raised 1 alert").getByText("left the building").click();
  await expect(page.getByTitle("host:door-1")).toBeVisible();
  await expectAccessible(page);

  await page.getByRole("link", { name: "Sources", exact: true }).click();
  await expect(
    card(page, "Understood events")
      .getByRole("row", { name: /api\/http/ })
      .first(),
  ).toContainText("%");
  await expect(card(page, "Rules whose log source sends nothing")).toContainText("category: call");
  await expectAccessible(page);
});

test("a saved search is visible only in its tenant, and is audited", async ({ open, world }) => {
  const page = await open(world.ann, "events?q=user:nobody");
  await click(page, "Save search");
  await submitDialog(page, { Name: MARKUP });
  await expect(page.getByRole("link", { name: MARKUP })).toHaveAttribute("href", /q=user%3Anobody/);
  const { searches } = await world.ann.request<Schema<"SavedSearchList">>("GET", "/v1/events/searches");
  expect(await world.ines.request("GET", "/v1/events/searches")).toEqual({ searches: [] });
  expect((await world.ines.try("DELETE", `/v1/events/searches/${searches[0]?.id}`)).status()).toBe(404);
  expect((await world.olga.try("GET", "/v1/events/searches")).status()).toBe(403);
  await click(page, "Delete search");
  await click(page, "Delete");
  await expect(page.getByRole("button", { name: "Save search" })).toBeVisible();
  for (const action of ["search.save", "search.delete"]) {
    expect(await world.ann.request("GET", `/v1/audit/entries?action=${action}`)).toMatchObject({
      entries: [{ event: { user: "acme-ann" } }],
    });
  }
});

test("10,000 events are counted, listed with few rows in the document, and zoomed into", async ({ open, world }) => {
  await traffic(world);
  const page = await open(world.ines, "events?q=host:shop-*");
  await expect(card(page, "10,000 events")).toBeVisible();
  await click(page, "Load up to 10,000");
  await expect(card(page, "All matches")).toBeVisible();
  await page.keyboard.press("End");
  await expect(page.getByText("GET /orders/9999 ")).toBeVisible();
  await expect.poll(() => page.locator("summary").count()).toBeLessThan(200);

  const plot = page.locator(".u-over");
  await plot.dragTo(plot, { sourcePosition: { x: 600, y: 50 }, targetPosition: { x: 640, y: 50 }, steps: 4 });
  await expect(card(page, /^\d{3} events/)).toContainText("30 s a bar");
  await plot.click();
  await expect(card(page, /^\d{1,2} events?/)).toContainText("1 s a bar");
});
