// Errors: refusals with their reason, and the two ways of getting no response.

import type { Schema } from "./routes.js";

/** A request was refused. `kind` is for programs, `detail` for people. */
export class HoldfastError extends Error {
  override readonly name = "HoldfastError";
  readonly status: number;
  /** The last part of the problem's `type`, such as `precondition-failed`; empty if a proxy has responded. */
  readonly kind: string;
  readonly detail: string;
  /** The whole problem (RFC 9457). With the kind `approval-required`, `proposal` is the one to approve. */
  readonly problem: Partial<Schema<"Problem">> & { proposal?: number };

  constructor(status: number, body: unknown) {
    const problem: HoldfastError["problem"] = typeof body === "object" && body ? body : {};
    const kind = problem.type?.split("/").at(-1) ?? "";
    const named = problem.violations?.map(({ at, message }) => `${at}: ${message}`).join("; ");
    super(`${status} ${kind}: ${problem.detail ?? ""}${named ? ` (${named})` : ""}`);
    this.status = status;
    this.kind = kind;
    this.detail = problem.detail ?? "";
    this.problem = problem;
  }
}

/** No node has responded in time. Nothing was changed. */
export class UnavailableError extends Error {
  override readonly name = "UnavailableError";

  constructor(why: string) {
    super(`no node responded in time, and nothing was changed; ${why}`);
  }
}

/** The response to a write was lost, and no node can tell whether it took effect. Read before you repeat it. */
export class OutcomeUnknownError extends Error {
  override readonly name = "OutcomeUnknownError";

  /** `cause` is the last response, if a node has given one. */
  constructor(why: string, cause?: HoldfastError) {
    super(`this may have been carried out: look before you repeat it; ${why}`, { cause });
  }
}
