import type { Schema } from "./routes.js";
/** A request was refused. `kind` is for programs, `detail` for people. */
export declare class HoldfastError extends Error {
    readonly name = "HoldfastError";
    readonly status: number;
    /** The last part of the problem's `type`, such as `precondition-failed`; empty if a proxy has responded. */
    readonly kind: string;
    readonly detail: string;
    /** The whole problem (RFC 9457). With the kind `approval-required`, `proposal` is the one to approve. */
    readonly problem: Partial<Schema<"Problem">> & {
        proposal?: number;
    };
    constructor(status: number, body: unknown);
}
/** No node has responded in time. Nothing was changed. */
export declare class UnavailableError extends Error {
    readonly name = "UnavailableError";
    constructor(why: string);
}
/** The response to a write was lost, and no node can tell whether it took effect. Read before you repeat it. */
export declare class OutcomeUnknownError extends Error {
    readonly name = "OutcomeUnknownError";
    /** `cause` is the last response, if a node has given one. */
    constructor(why: string, cause?: HoldfastError);
}
