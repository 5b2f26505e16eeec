import { expect } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, click, expectAccessible, submitDialog, test } from "./fixtures/browser";
import { archived, breakIn, guesses, incidentOf, MARKUP } from "./fixtures/world";

test("two analysts in two regions resolve an incident together", async ({ open, world }) => {
  const page = await open(world.ines, "incidents?text=203.0.113.7");
  await expect(page.getByText("No incident matches.")).toBeVisible();
  world.cluster.log(guesses("203.0.113.8", "mail-1", Array(5).fill("postmaster")));
  const id = await breakIn(world, "203.0.113.7", "web-1", [MARKUP, "oracle", "deploy", "deploy", "deploy"]);
  await expect(page.getByRole("row", { name: "SSH brute force succeeded" })).toContainText(
    /critical.*deploy.*203.0.113.7.*web-1/,
  );
  await page.keyboard.press("j");
  await page.keyboard.press("Enter");
  await expect(card(page, "Entities")).toContainText(`${MARKUP} ×1`);
  await expect(card(page, "Entities")).toContainText("deploy ×4");
  await expect(card(page, "Runbook: SSH brute force succeeded")).toContainText("Isolate the host");
  const sam = world.sam.at(world.cluster.url("us-1"));
  await expect.poll(async () => (await sam.try("GET", `/v1/incidents/${id}`)).status()).toBe(200);
  const other = await open(sam, `incident?id=${id}`);

  await test.step("each sees what the other does", async () => {
    await expect(card(other, "Details")).toContainText("not yet");
    await page.keyboard.press("a");
    await expect(card(other, "Details")).toContainText("by ines");
    await other.keyboard.press("t");
    await expect(card(page, "Details")).toContainText("Ownersam");
    await other.keyboard.press("c");
    await submitDialog(other, { Comment: `isolated ${MARKUP}` });
    await expect(card(page, "Timeline")).toContainText(`isolated ${MARKUP}`);
  });

  await test.step("an event says why it matched", async () => {
    await archived(world.ines, "host:web-1", 7);
    await card(page, "Alerts").getByText("SSH brute force succeeded").click();
    await card(page, "Alerts").getByText("Accepted password").click();
    await expect(card(page, "Alerts")).toContainText("Matches SSH login succeeded");
    await expect(page.getByRole("row", { name: "status_id" })).toContainText(/1.*1yes/);
    await expectAccessible(page);
  });

  await test.step("a merge is undone", async () => {
    const second = await incidentOf(world, "203.0.113.8");
    await page.keyboard.press("m");
    await page.getByLabel("Incident to merge").selectOption(second);
    await submitDialog(page, { Reason: "same network" });
    await expect(card(page, "Entities")).toContainText("postmaster");
    await click(page, "Undo");
    await submitDialog(page, { Reason: "another attacker" });
    await expect(card(page, "Entities")).not.toContainText("postmaster");
  });

  await test.step("it closes once it is reported", async () => {
    await click(page, "Start one");
    await submitDialog(page, { "Report to": "CNIL" });
    await expect(card(other, "Reporting deadlines")).toContainText(/71 h 5\d min left/);
    await click(page, "Reported");
    await submitDialog(page, { Reference: "FR-17" });
    await page.keyboard.press("e");
    await submitDialog(page, { Cause: "a weak password", "Actions taken": "keys only" });
    await expect(card(other, "Post-mortem")).toContainText("a weak password");
  });

  await card(page, "Entities").getByRole("link", { name: "host web-1" }).click();
  await expect(card(page, "Its incidents")).toContainText(/SSH brute force succeeded.*closed/);
  await expect(card(page, "All matches")).toContainText("COMMAND=/usr/bin/curl");
  await expectAccessible(page);
  await click(page, "Mute");
  await submitDialog(page, { Reason: "it is being rebuilt" });
  expect(await world.ines.request("GET", "/v1/mutes")).toMatchObject({ mutes: [{ entity: "host:web-1" }] });

  await page.keyboard.type("ge");
  await page.getByRole("link", { name: "Hunt" }).click();
  await page.getByLabel("Or a loaded rule").fill("ssh_brute_force_succeeded");
  await click(page, "Hunt");
  await expect(card(page, "It would have raised 1 alert")).toContainText("203.0.113.7");
});

test("similar incidents share a row, and an action applies to all of them", async ({ open, world }) => {
  const addresses = ["198.51.100.1", "198.51.100.2", "198.51.100.3"];
  world.cluster.log(
    addresses.flatMap((address, index) => guesses(address, `edge-${index}`, Array(5).fill(`guest${index}`))),
  );
  for (const address of addresses) await incidentOf(world, address);
  const page = await open(world.ines, "incidents?text=198.51.100.");
  const row = page.getByRole("row", { name: "3 × SSH brute force" });
  await row.getByRole("checkbox").check();
  await expectAccessible(page);
  await page.keyboard.press("o");
  await submitDialog(page, { Owner: "night shift" });
  await page.keyboard.press("z");
  await submitDialog(page, { Reason: "a scan of our own" });
  await page.keyboard.press("s");
  await page.getByRole("dialog").getByLabel("Status").selectOption("on_hold");
  await submitDialog(page, { Reason: "until it ends" });
  await page.keyboard.press("v");
  await page.getByRole("dialog").getByLabel("Severity").selectOption("low");
  await submitDialog(page, { Reason: "harmless" });
  await expect(row).toContainText(/low.*muted.*on hold.*night shift/);
  await page.keyboard.press("m");
  await submitDialog(page, { Reason: "one scan" });
  await expect(page.getByRole("row", { name: "SSH brute force" })).toHaveText([/3 alerts/]);
  await page.getByLabel("Owner").selectOption("nobody");
  await expect(page.getByText("No incident matches.")).toBeVisible();
});

test("a tenant's analyst gets neither the revision nor the events of the platform's alerts", async ({
  open,
  world,
}) => {
  world.cluster.log(guesses("192.0.2.9", "db-1", Array(5).fill("postgres")));
  const incident = await world.ines.request<Schema<"IncidentView">>(
    "GET",
    `/v1/incidents/${await incidentOf(world, "192.0.2.9")}`,
  );
  const alert = await world.ines.request<Schema<"AlertDetail">>("GET", `/v1/alerts/${incident.alerts[0]?.id}`);
  const path = `/v1/alerts/${alert.id}/events/${alert.events[0]?.id}`;
  await expect.poll(async () => (await world.ines.try("GET", path)).status()).toBe(200);
  expect((await world.ann.try("GET", path)).status()).toBe(404);
  for (const path of ["/v1/incidents/revision", "/v1/cluster/metrics"])
    expect((await world.ann.try("GET", path)).status()).toBe(403);
  const page = await open(world.ann, "alerts");
  await expect(page.getByRole("navigation", { name: "Main" }).getByRole("link")).toHaveText([
    "Alerts",
    "Events",
    "Rules",
    "Sources",
    "Data",
    "SQL",
    "Tables",
    "Recordings",
    "Audit",
    "Registers",
    "Access",
    "Measures",
  ]);
  await expectAccessible(page);
  await expect(page.getByRole("main")).not.toContainText("SSH");
});
