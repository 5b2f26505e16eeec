// Users of the cluster, and their requests to the API.

import { createHmac } from "node:crypto";
import { type APIRequestContext, expect } from "@playwright/test";
import type { Schema } from "../../src/api/client";

export const GIVEN = "Correct-Horse-7-Battery";
export const CHOSEN = "Better-Zebra-9-Stapler";
const STEP_MS = 30_000;

/** One-time codes (RFC 6238). Each works once; a node accepts those of the last, this and the next step. */
export class Codes {
  private used = 0;

  constructor(private readonly secret: string) {}

  async next(): Promise<string> {
    // A code of the last step might arrive too late if this one is about to end.
    this.used = Math.max(this.used + 1, Math.floor((Date.now() + 8000) / STEP_MS) - 1);
    await expect.poll(() => Date.now() / STEP_MS + 1, { timeout: 2 * STEP_MS }).toBeGreaterThan(this.used);
    const bits = [...this.secret].map((digit) =>
      "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(digit).toString(2).padStart(5, "0"),
    );
    const key = Uint8Array.from(bits.join("").match(/.{8}/g) ?? [], (byte) => Number.parseInt(byte, 2));
    const mac = createHmac("sha1", key).update(this.used.toString(16).padStart(16, "0"), "hex").digest();
    return String(mac.readUInt32BE(mac.readUInt8(19) & 15) & 0x7fffffff)
      .padStart(6, "0")
      .slice(-6);
  }
}

export class User {
  constructor(
    private readonly http: APIRequestContext,
    readonly url: string,
    readonly token = "",
  ) {}

  /** Returns the same session at another node. */
  at(url: string) {
    return new User(this.http, url, this.token);
  }

  try(method: string, path: string, data?: unknown, headers = {}) {
    return this.http.fetch(this.url + path, {
      method,
      data,
      headers: { authorization: `Bearer ${this.token}`, ...headers },
    });
  }

  /** Sends a request that must succeed. */
  async ask<T>(...request: Parameters<User["try"]>): Promise<T> {
    const response = await this.try(...request);
    const text = await response.text();
    if (!response.ok()) throw new Error(`${request[0]} ${request[1]}: ${text}`);
    return JSON.parse(text || "null");
  }

  async logIn(login: string, password: string, codes?: Codes) {
    const { token } = await this.ask<Schema<"LoggedIn">>("POST", "/v1/sessions", {
      login,
      password,
      totp: await codes?.next(),
    });
    return new User(this.http, this.url, token);
  }

  /** Creates an account with the password `GIVEN`. Returns its codes if its roles need any. */
  async create(login: string, person: string, grants: Schema<"Grant">[]) {
    const tenant = login.includes("-") ? login.split("-")[0] : "platform";
    const account = { login, person, tenant, grants, password: GIVEN, change: "CHG-1042" };
    const secret = (await this.ask<Schema<"CreatedUser">>("POST", "/v1/users", account)).totp_uri?.match(
      /secret=(\w+)/,
    )?.[1];
    return secret ? new Codes(secret) : undefined;
  }

  /** Creates an account with the password `CHOSEN`, and logs it in. */
  async hire(login: string, person: string, ...grants: Schema<"Grant">[]) {
    const codes = await this.create(login, person, grants);
    const first = await this.logIn(login, GIVEN, codes);
    await first.ask("PUT", "/v1/me/password", { current: GIVEN, new: CHOSEN, totp: await codes?.next() });
    return this.logIn(login, CHOSEN, codes);
  }
}
