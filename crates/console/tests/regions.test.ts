import { expect } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, expectAccessible, test } from "./fixtures/browser";
import { CONTACTS } from "./fixtures/world";

test("a region is seen to die, to put data at risk, and to return", async ({ open, world }) => {
  const { cluster, ines, ann } = world;
  const page = await open(ines, "cluster");
  const region = page.locator("[data-region=ap]");
  const link = page.getByRole("row", { name: "eu → ap" });
  await expect(region).toContainText(/up.*ap-1.*leads 0, 1/);
  await expect(link).toContainText(/live.*\/ 5 s/);
  await expect(card(page, "Disk").getByRole("img")).toHaveAccessibleName(/eu [\d.]+, us [\d.]+, ap [\d.]+/);
  await expect(async () => {
    const { nodes } = await ines.request<Schema<"ClusterMetrics">>("GET", "/v1/cluster/metrics");
    expect(nodes[0]?.requests_per_second.some(Boolean) && nodes[0].latency_p99_ms.some(Boolean)).toBe(true);
  }).toPass({ timeout: 30_000 });
  const there = await open(ines.at(cluster.url("ap-1")), "cluster");
  await expect(there.getByText("as seen by ap-1")).toBeVisible();

  await cluster.kill("ap");
  await ann.request("PUT", `${CONTACTS}/during-the-outage`, { fields: { visits: 1 } });
  await expect(region).toContainText(/down.*unreachable/);
  await expect(card(page, "Stuck")).toContainText("region ap: none of its nodes responds");
  await expectAccessible(page);
  await expect(link).toContainText(/unreachable.*over/);
  const outage = there.getByRole("alert").filter({ hasText: "out of date" });
  await expect(outage.getByRole("link", { name: /^eu/ })).toHaveAttribute(
    "href",
    new RegExp(`:${new URL(ines.url).port}/console#/cluster`),
  );

  await cluster.run("ap");
  await expect(page.getByText("healthy")).toBeVisible();
  await expect(outage).toBeHidden();
});
