// The only way to the node. Paths, parameters and responses have the types of the OpenAPI document.

import createClient from "openapi-fetch";
import type { components, paths } from "./schema";
import { setToken, token } from "./token";

export type Schema<Name extends keyof components["schemas"]> = components["schemas"][Name];

/** A refusal of the API. */
export class Problem extends Error {
  readonly kind: string;

  constructor({ type, detail, violations }: Pick<Schema<"Problem">, "type" | "detail" | "violations">) {
    super(violations?.map(({ at, message }) => `${at}: ${message}`).join("; ") || detail);
    this.kind = type.slice(type.lastIndexOf("/") + 1);
  }
}

export const isProblem = (error: unknown, kind: string) => error instanceof Problem && error.kind === kind;

async function send(request: Request): Promise<Response> {
  const sent = token.value;
  if (sent) request.headers.set("authorization", `Bearer ${sent}`);
  const response = await fetch(request).catch(() => {
    throw new Problem({ type: "unreachable", detail: "the node does not respond" });
  });
  if (response.ok) return response;
  const ofProxy = { type: "unreachable", detail: `HTTP status ${response.status}` };
  const problem = new Problem({ ...ofProxy, ...(await response.json().catch(() => ({}))) });
  if (problem.kind.startsWith("session-") && sent && sent === token.value) setToken(null, problem.message);
  throw problem;
}

/** The API. Each call throws a `Problem` unless it succeeds. */
export const api = createClient<paths>({ fetch: send });

export async function body<T>(response: Promise<{ data?: T }>): Promise<T> {
  const { data } = await response;
  if (data === undefined) throw new Error("the response is empty");
  return data;
}

/** Turns "not found" into `null`, for `catch`. */
export function orNull(error: unknown): null {
  if (isProblem(error, "not-found")) return null;
  throw error;
}
