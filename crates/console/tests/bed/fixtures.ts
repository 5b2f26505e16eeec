// Fixtures: one cluster for all tests, and pages that fail a test if they misbehave.

import { type BrowserContext, test as base, expect, type Page } from "@playwright/test";
import axe from "axe-core";
import { Cluster } from "./cluster";
import type { User } from "./people";
import { populate, type World } from "./world";

/** Opens a page of the console in a browser of its own, with the session of a user or without one. */
type Open = (user: User | null, path?: string) => Promise<Page>;

export const test = base.extend<{ open: Open }, { world: World; nodes: string }>({
  nodes: ["1", { scope: "worker", option: true }],
  world: [
    async ({ playwright, nodes }, use) => {
      const cluster = await Cluster.start(nodes);
      try {
        await use(await populate(cluster, await playwright.request.newContext({ ignoreHTTPSErrors: true })));
      } finally {
        await cluster.stop();
      }
    },
    { scope: "worker", timeout: 180_000 },
  ],
  async open({ browser, world }, use) {
    const faults: string[] = [];
    await use(async (user, path = "") => {
      const url = user?.url ?? world.cluster.url();
      const context = await browser.newContext();
      watch(context, url, faults);
      // Work on the pages needs no new program.
      if (process.env.CONSOLE_FROM_DISK) {
        for (const file of ["main.js", "main.css"])
          await context.route(`**/${file}`, (route) => route.fulfill({ path: `dist/${file}` }));
      }
      const page = await context.newPage();
      if (user) await page.addInitScript((token) => sessionStorage.setItem("token", token), user.token);
      await page.goto(`${url}/console#/${path}`);
      return page;
    });
    await Promise.all(browser.contexts().map((context) => context.close()));
    expect(faults).toEqual([]);
  },
});

/** Collects errors of scripts, breaches of the content security policy, requests to other places, and denials. */
function watch(context: BrowserContext, url: string, faults: string[]) {
  context.on("weberror", (error) => faults.push(String(error.error().stack)));
  context.on("console", (message) => {
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource"))
      faults.push(message.text());
  });
  context.on("request", (request) => {
    if (![`${url}/v1/`, `${url}/console`, "data:"].some((start) => request.url().startsWith(start)))
      faults.push(request.url());
  });
  context.on("response", (response) => {
    if ([403, 500].includes(response.status())) faults.push(`${response.status()} ${response.url()}`);
  });
}

export const card = (page: Page, name: string | RegExp) => page.getByRole("region", { name });

export const click = (page: Page, name: string) => page.getByRole("button", { name, exact: true }).click();

/** Fills the fields of the open dialog by their labels, and submits it with the keyboard. */
export async function answer(page: Page, fields: Record<string, string>) {
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  await page.keyboard.press("Control+Enter");
  await expect(dialog).toBeHidden();
}

export async function settled(page: Page) {
  await expect(page.locator("body:has(h1):not(:has([aria-busy=true]))")).toBeAttached();
}

/** Returns what axe finds in the page, light and wide as well as dark and narrow, and whether it scrolls sideways. */
export async function barriers(page: Page): Promise<string[]> {
  await settled(page);
  if (await page.evaluate(() => !("axe" in window))) await page.evaluate(axe.source);
  const found: string[] = [];
  for (const [colorScheme, width] of [
    ["dark", 360],
    ["light", 1440],
  ] as const) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    await expect(page.locator("html")).toHaveCSS("color-scheme", colorScheme);
    const problems = await page.evaluate(async () => {
      const { violations } = await (window as unknown as { axe: typeof axe }).axe.run({
        resultTypes: ["violations"],
        preload: false,
      });
      const tooWide = document.documentElement.scrollWidth > innerWidth ? ["scrolls sideways"] : [];
      return [...violations.map(({ id, nodes }) => `${id} ${nodes[0]?.html}`), ...tooWide];
    });
    found.push(...problems.map((problem) => `${colorScheme} ${width}: ${problem}`));
  }
  return found;
}

export const expectAccessible = async (page: Page) => expect.soft(await barriers(page)).toEqual([]);
