import { expect } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, expectAccessible, test } from "./fixtures/browser";
import { CONTACTS } from "./fixtures/world";

test("the nodes are listed, and a running change is followed", async ({ open, world: { ines } }) => {
  const page = await open(ines, "cluster");
  const nodes = card(page, /^Nodes/);
  await expect(nodes.getByRole("rowheader")).toHaveText(["eu-1", "us-1", "ap-1"]);
  await expect(nodes.getByRole("row", { name: "ap-1" })).toContainText(/ap.*active.*#0, #1.*\d k?B/);
  await expect(card(page, "Running change")).toBeHidden();

  // The other tests need the cluster as it is, so the page gets a change in place of a real one.
  const real = await ines.request<Schema<"TopologyView">>("GET", "/v1/topology");
  const change = { id: 5, title: "remove node eu-2", by: "ines", began_ms: Date.now(), cancelled: false };
  const removed = { region: "eu", removed_ms: change.began_ms, keys: [] };
  let view: Schema<"TopologyView"> = { ...real, epoch: 5, running: change, waiting: ["eu-3 copies group 1"] };
  await page.route("**/v1/topology", (route) => route.fulfill({ json: view }));
  await page.reload();
  await expect(card(page, "Running change")).toContainText(/running.*remove node eu-2.*ines.*eu-3 copies group 1/);

  view = {
    ...view,
    stalled: true,
    finished: [{ ...change, id: 4, title: "rebalance", ended_ms: change.began_ms + 3000, cancelled: true }],
    removed_nodes: [
      { ...removed, name: "eu-7" },
      { ...removed, name: "eu-8", destroyed_ms: change.began_ms, keys: ["node.key"] },
      { ...removed, name: "eu-9", destroyed_ms: change.began_ms, attested_by: "sam", evidence: "certificate 114" },
    ],
  };
  await expect(card(page, "Running change")).toContainText("stalled");
  await expect(card(page, "Ended changes")).toContainText(/rebalance.*3 s.*cancelled/);
  await expect(card(page, "Removed nodes").locator("tbody tr")).toHaveText([
    /eu-7.*not destroyed/,
    /eu-8.*destroyed.*node\.key/,
    /eu-9.*attested.*sam: certificate 114/,
  ]);
  await expectAccessible(page);
});

test("the cluster page shows a region's outage, the data at risk, and its recovery", async ({ open, world }) => {
  const { cluster, ines, ann } = world;
  const page = await open(ines, "cluster");
  const region = page.locator("[data-region=ap]");
  const link = page.getByRole("row", { name: "eu → ap" });
  await expect(region).toContainText(/up.*ap-1.*leads (#0, #1|3 groups)/);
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
