// Requests that have become proposals. The node keeps only their hash, so the browser keeps them for the repetition.
// They outlast the session, because an approval can take days, and so must never contain a password.

import { DAY_MS } from "../lib/format";
import { Store } from "../lib/store";

export interface Proposed {
  id: number;
  author: string;
  atMs: number;
  method: string;
  path: string;
  body?: string;
  /** Whether the body had a first password. An approval does not cover it, so the repetition gets a new one. */
  needsPassword: boolean;
}

const KEY = "proposed";
/** The time after which the node lets a proposal expire. */
const KEPT_MS = 7 * DAY_MS;

const read = (): Proposed[] =>
  JSON.parse(localStorage.getItem(KEY) ?? "[]").filter(({ atMs }: Proposed) => Date.now() - atMs < KEPT_MS);

export const proposed = new Store(read());
addEventListener("storage", () => proposed.set(read()));

/** The login of the session. Several people may share a browser. */
export const author = new Store("");

function replace(id: number, ...by: Proposed[]) {
  const all = [...read().filter((one) => one.id !== id), ...by];
  localStorage.setItem(KEY, JSON.stringify(all));
  proposed.set(all);
}

export const forget = (id: number) => replace(id);

export function keep(id: number, method: string, path: string, json: string) {
  const { password, ...rest } = path.startsWith("/v1/users") ? JSON.parse(json) : { password: undefined };
  const body = password ? JSON.stringify(rest) : json || undefined;
  replace(id, { id, author: author.value, atMs: Date.now(), method, path, body, needsPassword: Boolean(password) });
}
