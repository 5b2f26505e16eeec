// Takes the screenshots of the manual, and prints the figures in it. Times are measured here, and never asserted.

import { mkdirSync, writeFileSync } from "node:fs";
import { expect, type Page } from "@playwright/test";
import { card, click, settled, submitDialog, test } from "./fixtures/browser";
import type { User } from "./fixtures/users";
import { breakIn, CONTACTS, conflict, guesses, incidentOf, requestAccess, tone, traffic } from "./fixtures/world";

const FOLDER = "../../docs/operate/console";
const ROUNDS = 5;

test.use({ nodes: "3,1,1" });

/** Saves a page in light and dark for the manual, and in the extreme widths to `test-results`. */
async function shoot(page: Page, name: string, height = 800) {
  await settled(page);
  await page.mouse.move(0, 0);
  const devtools = await page.context().newCDPSession(page);
  const shots = [
    [`test-results/${name}-360`, "dark", 360, 1400],
    [`test-results/${name}-2560`, "light", 2560, 1300],
    [`${FOLDER}/${name}-dark`, "dark", 1360, height],
    [`${FOLDER}/${name}-light`, "light", 1360, height],
  ] as const;
  for (const [path, colorScheme, width, height] of shots) {
    await page.setViewportSize({ width, height });
    await page.emulateMedia({ colorScheme });
    await frames(page, 3, -10_000);
    const { data } = await devtools.send("Page.captureScreenshot", { format: "webp", quality: 65 });
    writeFileSync(`${path}.webp`, data, "base64");
  }
}

/** Scrolls by some pixels in each frame, and returns the durations of the frames. */
const frames = (page: Page, count: number, pixels: number) =>
  page.evaluate(
    async ({ count, pixels }) => {
      const times = [await new Promise(requestAnimationFrame)];
      while (times.length <= count) {
        scrollBy(0, pixels);
        times.push(await new Promise(requestAnimationFrame));
      }
      return times.slice(1).map((time, index) => time - (times[index] ?? 0));
    },
    { count, pixels },
  );

/** Returns the milliseconds from the start of an action until a text is in the page. */
async function untilSeen(page: Page, text: string, action: () => Promise<unknown>) {
  const began = performance.now();
  await action();
  await page.waitForFunction((text) => document.body.textContent?.includes(text), text);
  return performance.now() - began;
}

function report(what: string, times: number[]) {
  const at = (share: number) =>
    Math.round(times.sort((one, other) => one - other)[Math.ceil(share * times.length) - 1] ?? 0);
  console.log(`${what}: median ${at(0.5)} ms, p99 ${at(0.99)} ms, longest ${at(1)} ms of ${times.length}`);
}

/** Creates a table with the calls of a week. */
async function calls(user: User) {
  const [queues, callers] = [
    ["support", "sales", "billing"],
    ["Änne Müller", "José García", "Mei Nguyễn", "Søren Lind"],
  ];
  const fields = [
    { name: "at", kind: "time", required: true },
    { name: "caller", kind: "text", max_length: 80 },
    { name: "phones", kind: "list" },
    { name: "queue", kind: "text", enum: queues, default: "support" },
    { name: "seconds", kind: "int", minimum: 0 },
    { name: "holds", kind: "int", merge: "counter" },
  ];
  const indexes = [["words(caller)"], ["each(phones)"], ["at"], ["queue", "at"]];
  await user.request("POST", "/v1/tenants/acme/tables", { name: "calls", fields, indexes, history_days: 7 });
  const call = (n: number) => ({
    at: Date.now() - (200 - n) * 3_000_000,
    caller: callers[n % 4],
    phones: [`+44207946000${n % 4}`],
    queue: queues[((n * n) % 7) % 3],
    seconds: (n * n * 37) % 600,
    holds: n % 3,
  });
  for (const first of [1, 101]) {
    const numbers = Array.from({ length: 100 }, (_, index) => first + index);
    const operations = numbers.map((n) => ({ op: "put", table: "calls", key: `call-${n}`, fields: call(n) }));
    await user.request("POST", "/v1/tenants/acme/transactions", { operations });
  }
}

let load: NodeJS.Timeout;

test.beforeAll(({ world: { ann, cluster } }) => {
  mkdirSync(FOLDER, { recursive: true });
  // Some writes for the plots. Those to a killed region fail.
  load = setInterval(() => {
    const region = ["eu", "eu", "eu", "us", "us", "ap"][Math.floor(Math.random() * 6)];
    ann
      .at(cluster.url(`${region}-1`))
      .try("PUT", `/v1/tenants/acme/tables/payroll/records/${Date.now()}`, { fields: { visits: 1 } })
      .catch(() => {});
  }, 200);
});
test.afterAll(() => clearInterval(load));

test("incidents", async ({ open, world }) => {
  const { cluster, ines, sam } = world;
  for (const [index, user] of ["pi", "ubnt", "ftp", "git", "test", "guest"].entries())
    cluster.log(guesses(`198.51.100.${20 + index}`, `edge-${(index % 2) + 1}`, Array(5).fill(user)));
  const id = await breakIn(world, "203.0.113.7", "web-1", ["admin", "oracle", "deploy", "deploy", "deploy"]);
  for (let guess = 0; guess < 6; guess++)
    await ines.try("POST", "/v1/sessions", { login: "acme-bob", password: "A-Guess-1-Of-Many" });
  const other = await incidentOf(world, "198.51.100.20");
  await sam.request("POST", `/v1/incidents/${other}/assign`, { assignee: "sam" });
  await ines.request("POST", `/v1/incidents/${id}/acknowledge`);
  await ines.request("POST", `/v1/incidents/${id}/assign`, { assignee: "ines" });
  await ines.request("POST", `/v1/incidents/${id}/clocks`, { clock: "nis2_early_warning", subject: "CSIRT" });
  await sam.request("POST", `/v1/incidents/${id}/comments`, {
    text: "web-1 is isolated. The session fetched a file as root.",
  });
  const page = await open(ines, `incident?id=${id}`);
  await shoot(page, "incident", 1000);
  await page.getByRole("link", { name: "host web-1" }).click();
  await card(page, "7 events").waitFor();
  await shoot(page, "entity");
  await page.getByRole("link", { name: "Alerts", exact: true }).click();
  await page.locator("summary", { hasText: "SSH brute force succeeded" }).click();
  await page.getByText("Accepted password").click();
  await page.getByText("by the condition").waitFor();
  await shoot(page, "alerts");
  await page.getByRole("link", { name: "Incidents" }).click();
  await page.getByRole("row", { name: "× SSH" }).getByRole("checkbox").check();
  await shoot(page, "incidents", 560);

  const watcher = await open(sam.at(cluster.url("us-1")), `incident?id=${other}`);
  await settled(watcher);
  const times = [];
  for (let round = 0; round < 2 * ROUNDS; round++) {
    const text = `note ${round}`;
    times.push(await untilSeen(watcher, text, () => ines.request("POST", `/v1/incidents/${other}/comments`, { text })));
  }
  report("a comment is seen in another region", times);
});

test("events", async ({ open, world }) => {
  await traffic(world);
  const page = await open(world.ines, "events?q=host:shop-*");
  await click(page, "Save search");
  await submitDialog(page, { Name: "Shop" });
  await shoot(page, "events");
  report("10,000 events are loaded", [await untilSeen(page, "All matches", () => click(page, "Load up to 10,000"))]);
  await settled(page);
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Performance.enable", { timeDomain: "threadTicks" });
  const times = await frames(page, 600, 100);
  const { metrics } = await devtools.send("Performance.getMetrics");
  const busyMs = 1000 * (metrics.find(({ name }) => name === "TaskDuration")?.value ?? Number.NaN);
  report("a frame while they scroll by 100 pixels in each", times);
  console.log(`processor time of the page for a frame: ${(busyMs / times.length).toFixed(1)} ms`);
});

test("data, audit and access", async ({ open, world }) => {
  const { key } = await conflict(world, "c-9");
  await world.ann.request(
    "PATCH",
    `${CONTACTS}/${key}`,
    { set: { visits: 5, phone: "+1 617 555 0142" } },
    { "if-match": "*" },
  );
  const page = await open(world.ann, "data?table=contacts");
  await page.getByRole("link", { name: `${key}: city` }).click();
  await card(page, "History").waitFor();
  await shoot(page, "record", 560);
  await page.getByRole("link", { name: "Who saw" }).click();
  await page.getByText("record.patch").first().click();
  await page.getByText("Proven").waitFor();
  await shoot(page, "audit", 700);
  const { id, hash } = await requestAccess(world.carol, "support", "I join the help desk on Monday.");
  await world.olga.request("POST", `/v1/access/requests/${id}`, { act: "approve", hash });
  await requestAccess(world.carol, "billing", "Customers ask the help desk about refunds.");
  await shoot(await open(world.olga), "access", 560);
  await shoot(await open(world.olga, "account"), "account", 480);
});

test("records, tables and SQL", async ({ open, world }) => {
  const dev = await world.admin.hire("acme-dev", "Dev Rao", { role: "tenant-admin" }, { role: "agent" });
  await calls(dev);
  const page = await open(dev, "data?table=calls&order=at desc");
  await shoot(page, "data", 700);
  await click(page, "Edit call-200");
  await shoot(page, "edit", 700);
  await click(page, "Cancel");
  await page.getByRole("link", { name: "Import" }).click();
  const rows = ["key;Name;queue;at;seconds", "call-201;Zoë Smith;sales;2026-12-18T09:12:00Z;95"];
  const buffer = Buffer.from([...rows, "call-202;José García;billing;18.12.26 09:14;1.200"].join("\n"));
  await page.getByLabel("CSV with").setInputFiles({ name: "calls.csv", mimeType: "text/csv", buffer });
  await page.getByLabel("Name").selectOption("caller");
  await shoot(page, "import", 760);
  await page.getByRole("link", { name: "SQL" }).click();
  await click(page, "Run");
  await card(page, "Plot").waitFor();
  await shoot(page, "sql", 900);
  await page.getByRole("link", { name: "Tables", exact: true }).click();
  await click(page, "New table");
  await page.getByLabel("Name", { exact: true }).fill("callbacks");
  await page.getByRole("textbox", { name: "Field" }).fill("phone");
  await click(page, "Another field");
  await page.getByRole("textbox", { name: "Field" }).last().fill("attempts");
  await page.getByLabel("Type").last().selectOption("int");
  await shoot(page, "new-table", 620);
  await click(page, "Cancel");
  await page.getByRole("link", { name: "calls", exact: true }).click();
  await shoot(page, "table", 560);
  await click(page, "Change seconds");
  await page.getByLabel("Maximum").fill("590");
  await click(page, "Change");
  await card(page, "Records in the way").waitFor();
  await shoot(page, "obstacles", 760);
  await shoot(await open(world.tina), "tables", 400);
});

test("recordings", async ({ open, world: { tina, ann } }) => {
  const [bucket, name] = ["recordings", "calls/call-200.wav"];
  await tina.request("POST", "/v1/tenants/acme/buckets", { name: bucket });
  const recording = { name, content_type: "audio/wav", content: tone(95).toString("base64") };
  await ann.request("POST", `/v1/tenants/acme/buckets/${bucket}/recordings`, recording);
  const page = await open(ann, "recordings");
  for (const name of ["calls/", "call-200.wav"]) await page.getByRole("link", { name }).click();
  await click(page, "Play");
  await card(page, "Who listened").getByText("acme-ann").waitFor();
  await shoot(page, "recording", 400);
});

test("administration", async ({ open, world }) => {
  const people = await open(world.tina, "people");
  await people.locator("summary", { hasText: "acme-carol" }).click();
  await shoot(people, "people", 560);
  await people.getByRole("link", { name: "Service accounts" }).click();
  await click(people, "New service account");
  await people.getByLabel("Name", { exact: true }).fill("acme-wallboard");
  for (const name of ["contacts", "only some fields", "city"])
    await people.getByRole("checkbox", { name, exact: true }).check();
  await shoot(people, "service-account", 760);

  const rules = await open(world.ines, "rules?text=brute");
  await shoot(rules, "rules", 420);
  await rules.getByRole("link", { name: "SSH brute force succeeded" }).click();
  await card(rules, "Runbook").waitFor();
  await shoot(rules, "rule", 480);
  await click(rules, "Write an exception");
  await rules.getByLabel("User").fill("deploy");
  await rules.getByLabel("Reason").fill("The pipeline tries its old keys first.");
  await shoot(rules, "exception", 720);

  const backups = await open(world.admin, "backups");
  await click(backups, "Back up now");
  await backups.getByText("The requested backup is written.").waitFor();
  await shoot(backups, "backups", 740);
});

test("measures", async ({ open, world }) => {
  const page = await open(world.sam, "measures");
  await page.locator("summary").first().click();
  await shoot(page, "measures", 900);
});

test("overviews", async ({ open, world: { admin, ines } }) => {
  const viewers = { overview: ines, sources: ines, status: admin, usage: admin };
  for (const [name, user] of Object.entries(viewers)) await shoot(await open(user, name), name, 640);
});

test("data subjects and registers", async ({ open, world: { admin, sam, tina } }) => {
  for (const [index, right] of ["access", "erasure", "portability"].entries()) {
    const request = { id: `ticket-471${index}`, right, received_ms: Date.now() - (25 - 11 * index) * 86_400_000 };
    await tina.request("POST", "/v1/subject-requests", { ...request, owner: "acme-ann" });
  }
  await shoot(await open(tina, "subjects"), "subjects", 400);

  for (const subject of ["passwords", "retention", "workplace"]) {
    const policy = { title: `Policy on ${subject}`, owner: "sam", fields: { subject } };
    await admin.request("PUT", `/v1/registers/policy/${subject}`, policy);
  }
  await admin.request("POST", "/v1/registers/policy/retention/evidence", { topic: "review", text: "No changes." });
  const page = await open(sam, "registers");
  await page.locator("summary", { hasText: "retention" }).click();
  await shoot(page, "registers", 640);
});

test("login", async ({ open }) => {
  const times = [];
  for (let round = 0; round < ROUNDS; round++) {
    const page = await open(null);
    const painted = await page.waitForFunction(
      () => performance.getEntriesByName("first-contentful-paint")[0]?.startTime,
    );
    times.push((await painted.jsonValue()) ?? 0);
    await page.close();
  }
  report("the first page is painted", times);
  const page = await open(null);
  await shoot(page, "login", 560);
  const bytes = await page.evaluate(() =>
    performance
      .getEntries()
      .reduce((sum, entry) => sum + (entry instanceof PerformanceResourceTiming ? entry.transferSize : 0), 0),
  );
  console.log(`the first page transfers ${bytes} bytes`);
});

test("cluster", async ({ open, world: { cluster, ines } }) => {
  const page = await open(ines, "cluster");
  const times = [];
  for (let round = 0; round < ROUNDS; round++) {
    if (round) await cluster.run("ap");
    await expect(page.getByText("healthy")).toBeVisible();
    times.push(await untilSeen(page, "none of its nodes responds", () => cluster.kill("ap")));
  }
  report("a killed region is seen", times);
  await expect(page.getByRole("row", { name: "eu → ap" })).toContainText(/2\d s/);
  await shoot(page, "cluster", 960);
});
