import { expect } from "@playwright/test";
import type { Schema } from "../src/api/client";
import { card, click, expectAccessible, test } from "./fixtures/browser";
import { tone } from "./fixtures/world";

const ACME = "/v1/tenants/acme";
const BUCKET = `${ACME}/buckets/sound`;

test("a recording plays and seeks, its listener is listed, and uploaded HTML does not run", async ({
  open,
  world: { tina, ann },
}) => {
  const upload = (name: string, content_type: string, content: Buffer) =>
    ann.request("POST", `${BUCKET}/recordings`, { name, content_type, content: content.toString("base64") });
  await tina.request("POST", `${ACME}/buckets`, { name: "sound" });
  const fields = [{ name: "audio", kind: "text", references: "sound" }];
  await tina.request("POST", `${ACME}/tables`, { name: "phone-calls", fields });
  await ann.request("PUT", `${ACME}/tables/phone-calls/records/c-1`, { fields: { audio: "2026/c-1.wav" } });

  const page = await open(ann, "data?table=phone-calls&key=c-1");
  await expect(card(page, "Recording: audio")).toContainText("has not arrived");
  await upload("2026/c-1.wav", "audio/wav", tone(120));
  await click(page, "Look again");
  await expect(card(page, "Who listened")).toContainText("No listen was found.");
  await expectAccessible(page);
  const before = await ann.request<Schema<"ListenList">>("GET", `${BUCKET}/recording/listens?name=2026/c-1.wav`);
  expect(before.listens).toEqual([]);

  await click(page, "Play");
  const player = page.locator("audio");
  const position = () => player.evaluate((audio: HTMLAudioElement) => audio.currentTime);
  await expect.poll(position).toBeGreaterThan(0);
  await player.evaluate((audio: HTMLAudioElement) => {
    audio.currentTime = 100;
  });
  await expect.poll(position).toBeGreaterThan(100);
  await expect(card(page, "Who listened").getByRole("row", { name: "acme-ann" })).toContainText(/player\s*eu/);

  await upload("page.html", "text/html", Buffer.from('<script>sessionStorage.setItem("ran", "yes")</script>'));
  await page.getByRole("link", { name: "Recordings", exact: true }).click();
  await expect(card(page, "Recordings").getByRole("rowheader")).toHaveText(["2026/", "page.html"]);
  await expectAccessible(page);
  await page.getByRole("link", { name: "page.html" }).click();
  await click(page, "Play");
  await expect(page.getByRole("alert")).toContainText("cannot play");
  const { url } = await ann.request<Schema<"RecordingLink">>("POST", `${BUCKET}/recording/links?name=page.html`);
  const download = page.waitForEvent("download");
  await page.evaluate((url) => location.assign(url), url);
  await download;
  expect(await page.evaluate(() => sessionStorage.getItem("ran"))).toBeNull();
});
