// Tests in Chromium against a cluster of real processes. `HOLDFAST_BINARY` names the program.

import { execSync } from "node:child_process";
import { defineConfig } from "@playwright/test";

export default defineConfig({
  testDir: "tests",
  // All tests share one cluster.
  workers: 1,
  timeout: 180_000,
  expect: { timeout: 30_000 },
  reporter: "list",
  projects: [
    { name: "test", testMatch: "*.test.ts" },
    { name: "pictures", testMatch: "pictures.ts", timeout: 600_000 },
  ],
  use: {
    actionTimeout: 30_000,
    viewport: { width: 1440, height: 900 },
    launchOptions: {
      executablePath: process.env.CHROMIUM ?? execSync("command -v chromium", { encoding: "utf8" }).trim(),
      // The cluster has its own CA, and passkeys need a page without certificate errors.
      args: ["--ignore-certificate-errors", "--disable-gpu"],
    },
  },
});
