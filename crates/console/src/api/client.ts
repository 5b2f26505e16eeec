// The only way to the node. Paths, parameters and responses have the types of the OpenAPI document.

import createClient from "openapi-fetch";
import { Cluster, HoldfastError, OutcomeUnknownError } from "../../../api/typescript/src/index";
import { advice } from "./advice";
import { keep, type Proposed } from "./proposed";
import type { components, paths } from "./schema";
import { setToken, token } from "./token";

export type Schema<Name extends keyof components["schemas"]> = components["schemas"][Name];

type Refusal = Pick<Schema<"Problem">, "type" | "detail" | "violations"> & { proposal?: number };

/** A refusal of the API. */
export class Problem extends Error {
  readonly kind: string;
  /** The number of the proposal that the request has become. */
  readonly proposal?: number;

  constructor({ type, detail, violations, proposal }: Refusal) {
    super(advice(violations?.map(({ at, message }) => `${at}: ${message}`).join("; ") || detail));
    this.proposal = proposal;
    this.kind = type.slice(type.lastIndexOf("/") + 1);
  }
}

export const isProblem = (error: unknown, kind: string) => error instanceof Problem && error.kind === kind;

/** Pages have time limits of their own. */
const TIMEOUT_MS = 3_600_000;
/** The paths whose responses have values of records, or rules for them. */
const HAS_VALUES = /^\/v1\/(tenants\/[^/]+\/(tables|conflicts)|subject-requests)/;

function problemOf(error: unknown): Problem {
  if (error instanceof OutcomeUnknownError && error.cause) return problemOf(error.cause);
  if (error instanceof HoldfastError) {
    return new Problem({ type: "unreachable", detail: `HTTP status ${error.status}`, ...error.problem });
  }
  const doubt = error instanceof OutcomeUnknownError ? "; the change may have been made" : "";
  return new Problem({ type: "unreachable", detail: `the node does not respond${doubt}` });
}

async function send(request: Request): Promise<Response> {
  const sent = token.value ?? undefined;
  // The page may contact its own node only, and shows a refusal at once.
  const cluster = new Cluster({ regions: [[location.origin]], token: sent, discover: false, patient: false });
  const { method, url, headers, signal } = request;
  const content = await request.arrayBuffer();
  const options = { headers, signal, body: content.byteLength > 0 ? content : undefined, timeoutMs: TIMEOUT_MS };
  const path = url.slice(location.origin.length);
  const answer = await cluster.send(method, path, options).catch((error) => {
    const problem = problemOf(error);
    if (problem.kind.startsWith("session-") && sent && sent === token.value) setToken(null, problem.message);
    if (problem.proposal) keep(problem.proposal, method, path, new TextDecoder().decode(content));
    throw problem;
  });
  const response = new Response(answer.bytes.byteLength > 0 ? answer.bytes : null, answer);
  if (HAS_VALUES.test(path)) {
    // Without a length, openapi-fetch parses the text itself.
    response.headers.set("content-length", String(answer.bytes.byteLength));
    response.json = async () => JSON.parse(await response.text(), exact);
  }
  return response;
}

/** Keeps a whole number beyond 2^53 as an object that `JSON.stringify` writes with all digits, if the browser can. */
function exact(_: string, value: unknown, { source = "" } = {}) {
  const isRounded = typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(source);
  return isRounded ? (JSON as JSON & { rawJSON: (text: string) => object }).rawJSON(source) : value;
}

export const repeat = ({ method, path, body }: Proposed) =>
  send(
    new Request(location.origin + path, { method, body, headers: body ? { "content-type": "application/json" } : {} }),
  );

/** The API. Each call throws a `Problem` unless it succeeds. */
export const api = createClient<paths>({ fetch: send });

export async function body<T>(response: Promise<{ data?: T }>): Promise<T> {
  const { data } = await response;
  if (data === undefined) throw new Error("the response is empty");
  return data;
}

/** Returns the header of a change that replaces a list or an object as it was shown, and else none. */
export const ifMatch = (etag?: string | null) => (etag ? { "If-Match": `"${etag}"` } : {});

/** Turns "not found" into `null`, for `catch`. */
export function orNull(error: unknown): null {
  if (isProblem(error, "not-found")) return null;
  throw error;
}
