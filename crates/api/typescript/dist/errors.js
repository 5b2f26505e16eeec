// Errors: refusals with their reason, and the two ways of getting no response.
/** A request was refused. `kind` is for programs, `detail` for people. */
export class HoldfastError extends Error {
    name = "HoldfastError";
    status;
    /** The last part of the problem's `type`, such as `precondition-failed`; empty if a proxy has responded. */
    kind;
    detail;
    /** The whole problem (RFC 9457). With the kind `approval-required`, `proposal` is the one to approve. */
    problem;
    constructor(status, body) {
        const problem = typeof body === "object" && body ? body : {};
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
    name = "UnavailableError";
    constructor(why) {
        super(`no node responded in time, and nothing was changed; ${why}`);
    }
}
/** The response to a write was lost, and no node can tell whether it took effect. Read before you repeat it. */
export class OutcomeUnknownError extends Error {
    name = "OutcomeUnknownError";
    /** `cause` is the last response, if a node has given one. */
    constructor(why, cause) {
        super(`this may have been carried out: look before you repeat it; ${why}`, { cause });
    }
}
