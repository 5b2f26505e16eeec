import { expect } from "@playwright/test";
import { DAY_MS, MINUTE_MS } from "../src/lib/format";
import { card, click, expectAccessible, submitDialog } from "./fixtures/browser";
import { test } from "./fixtures/safe";
import type { User } from "./fixtures/users";
import { tone } from "./fixtures/world";

const ACME = "/v1/tenants/acme";

/** Writes 55 calls on 1 March from midnight on, and five on the next day from the first five numbers again. */
async function writeCalls(clerk: User) {
  const operations = Array.from({ length: 60 }, (_, index) => {
    const line = String(index % 55).padStart(4, "0");
    const fields = {
      at: Date.UTC(2026, 2, 1) + (index < 55 ? 0 : DAY_MS) + (index % 55) * MINUTE_MS,
      caller: index % 2 ? "Grace Keller" : "Noah Brandt",
      number: index < 55 ? `+44207946${line}` : `020 7946 ${line}`,
      forwarded: index === 9 ? ["+44 7700 900123"] : [],
      recording: index === 58 ? "call-158.wav" : null,
    };
    return { op: "put", table: "calls", key: `call-${100 + index}`, fields };
  });
  await clerk.request("POST", `${ACME}/transactions`, { operations });
  const recording = { name: "call-158.wav", content_type: "audio/wav", content: tone(20).toString("base64") };
  await clerk.request("POST", `${ACME}/buckets/recordings/recordings`, recording);
}

test("an agent gets access, finds a call by number and day, and plays it", async ({ open, safe }) => {
  await writeCalls(safe.clerk);
  const page = await open(safe.agent);
  const follow = (name: string) => page.getByRole("link", { name, exact: true }).click();
  const keys = card(page, "Records").getByRole("rowheader");
  async function find(search: string, day = "") {
    await page.getByLabel("Search").fill(search);
    for (const label of ["First day", "Last day"]) await page.getByLabel(label).fill(day);
    await click(page, "Find");
  }

  await test.step("ask for access", async () => {
    await click(page, "Request access");
    await page.getByLabel("Group").selectOption("support");
    await submitDialog(page, { Reason: "I join the help desk" });
    const [superior, cto, owner] = safe.approvers;
    for (const [button, approver] of Object.entries({ Sign: superior, Approve: cto, Grant: owner })) {
      const theirs = await open(approver);
      await click(theirs, button);
      await expect(theirs.getByRole("status")).toContainText("done");
      await theirs.close();
    }
  });

  await test.step("acknowledge the policy that withholds the role", async () => {
    await expect(card(page, "My current roles")).toContainText("acknowledged first, with Acknowledge");
    await expect(card(page, "Policies").getByRole("link")).toHaveAttribute("href", "https://acme.example/security");
    await expectAccessible(page);
    await click(page, "Acknowledge Security policy");
    await click(page, "I have read it");
    await follow("Data");
  });

  await test.step("page through all calls, and through those of a search", async () => {
    await follow("Next page");
    await expect(keys.first()).toHaveText("call-150");
    await find("+4420794600", "2026-03-01");
    await follow("Next page");
    await expect(keys).toHaveText(["call-150", "call-151", "call-152", "call-153", "call-154"]);
    await find("", "2026-03-02");
    await expect(keys).toHaveText(["call-155", "call-156", "call-157", "call-158", "call-159"]);
    await find("call-15", "2026-03-01");
    await expect(keys).toHaveText(["call-150", "call-151", "call-152", "call-153", "call-154"]);
  });

  await test.step("find a call", async () => {
    await find("017");
    await expect(card(page, "Records")).toContainText("A part of a telephone number needs at least 4 digits.");
    for (const [typed, ...found] of [
      ["020 7946 0017", "call-117"],
      ["0044 (0)20 7946-0001", "call-101", "call-156"],
      ["07700 900", "call-109"],
      ["46 0003", "call-103", "call-158"],
    ] as const) {
      await find(typed);
      await expect(keys).toHaveText(found);
    }
    for (const column of ["caller", "Key", "at"]) {
      await follow(column);
      await expect(page.locator("[aria-sort=ascending]")).toHaveText(column);
      await follow(column);
      await expect(keys).toHaveText(["call-158", "call-103"]);
    }
    await find("0003", "2026-03-02");
    await expect(keys).toHaveText(["call-158"]);
    await expectAccessible(page);
  });

  await follow("call-158");
  await click(page, "Play");
  const position = () => page.locator("audio").evaluate((audio: HTMLAudioElement) => audio.currentTime);
  await expect.poll(position).toBeGreaterThan(0);
  await expect(page.getByRole("alert")).toHaveCount(0);
  await expect(page.getByRole("link", { name: "Data subjects" })).toBeHidden();
});
