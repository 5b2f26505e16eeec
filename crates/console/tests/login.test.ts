import { expect, type Page } from "@playwright/test";
import { barriers, card, click, expectAccessible, test } from "./fixtures/browser";
import { CHOSEN, GIVEN, User } from "./fixtures/users";

async function logIn(page: Page, login: string, password: string, code = "") {
  await page.getByLabel("Login").fill(login);
  await page.getByLabel("Password").fill(password);
  await page.getByLabel("One-time").fill(code);
  await page.keyboard.press("Enter");
}

async function choosePassword(page: Page) {
  await page.getByLabel("Current password").fill(GIVEN);
  await page.getByLabel("New password").fill(CHOSEN);
  await page.getByLabel("Confirm password").fill(CHOSEN);
  await click(page, "Change password");
}

test("a new administrator's first login needs one code", async ({ open, world }) => {
  const codes = await world.admin.create("acme-tom", "Tom Frey", [{ role: "tenant-admin" }]);
  const page = await open(null, "account");
  await logIn(page, "acme-tom", GIVEN, await codes?.next());
  await choosePassword(page);
  await expect(card(page, "Roles")).toContainText("tenant-admin assigned directly");
});

test("an administrator logs in with a code, and a logout ends the session in all tabs", async ({
  open,
  world,
  playwright,
}) => {
  const { login, password } = world.cluster.first;
  const page = await open(null, "cluster");
  await logIn(page, login, password);
  await expect(page.getByRole("alert")).toContainText(/code|factor/);
  await expectAccessible(page);
  await logIn(page, login, password, await world.codes.next());
  await expect(page.getByRole("heading", { name: "Cluster demo" })).toBeVisible();
  await click(page, "Dark");
  await expect(page.locator("body")).toHaveCSS("background-color", "rgb(14, 18, 24)");
  await page.keyboard.press("?");
  await expect(page.getByRole("dialog")).toContainText("g c Go to Cluster");

  const token = await page.evaluate(() => sessionStorage.getItem("token") ?? "");
  const tab = await page.context().newPage();
  await tab.goto(page.url());
  await click(tab, "Log out");
  await expect(page.getByRole("heading", { name: "Log in" })).toBeVisible();
  const copy = new User(await playwright.request.newContext({ ignoreHTTPSErrors: true }), world.cluster.url(), token);
  expect(await (await copy.try("GET", "/v1/me")).text()).toContain("session-revoked");
});

test("a new user chooses a password, adds a passkey and logs in with it", async ({ open, world }) => {
  await world.admin.create("nina", "Nina Berg", []);
  const page = await open(null, "account");
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("WebAuthn.enable");
  await devtools.send("WebAuthn.addVirtualAuthenticator", {
    options: {
      protocol: "ctap2",
      transport: "internal",
      hasResidentKey: true,
      hasUserVerification: true,
      isUserVerified: true,
    },
  });
  // The credentials of some password managers behave like this.
  await page.evaluate(() => {
    PublicKeyCredential.prototype.toJSON = () => {
      throw new TypeError("Illegal invocation");
    };
  });
  await logIn(page, "nina", GIVEN);
  await choosePassword(page);

  await page.getByLabel("Name of the device").fill("laptop");
  await click(page, "Add a passkey");
  await expect(page.getByRole("dialog", { name: "Recovery codes" })).toContainText(/\w{4}-\w{4}/);
  await click(page, "Done");
  await expect(card(page, "Passkeys")).toContainText("laptop");
  await expectAccessible(page);
  await click(page, "Log out");
  await click(page, "Use a passkey");
  await expect(page.getByRole("navigation", { name: "Main" }).getByRole("link")).toHaveText(["Access"]);

  await page.getByRole("link", { name: "nina" }).click();
  await click(page, "Remove");
  await page.getByRole("dialog").getByRole("button", { name: "Remove" }).click();
  await click(page, "Use a passkey");
  await expect(page.getByRole("alert")).toBeVisible();
});

test("the first page is small, enforces Trusted Types, and accessibility checks work", async ({ page, world }) => {
  await page.goto(`${world.cluster.url()}/console`);
  const sizes = await page.evaluate(() =>
    performance
      .getEntries()
      .flatMap((entry) => (entry instanceof PerformanceResourceTiming ? entry.decodedBodySize : [])),
  );
  expect(sizes.filter(Boolean).length).toBeGreaterThanOrEqual(3);
  expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(360_000);
  await expect(page.evaluate(() => document.body.insertAdjacentHTML("beforeend", "<b>"))).rejects.toThrow(
    "TrustedHTML",
  );

  await page.getByRole("main").evaluate((main) => {
    main.appendChild(document.createElement("input")).style.minWidth = "400px";
  });
  expect((await barriers(page)).join()).toMatch(/dark 360: label.*dark 360: scrolls sideways.*light 1440: label/);
});
