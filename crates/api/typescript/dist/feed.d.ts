import type { Answer } from "./request.js";
/** The time that a node waits for changes. */
export declare const WAIT_SECONDS = 10;
/** The limits of a follower's request. */
export declare const FOLLOW: {
    timeoutMs: number;
    attemptMs: number;
};
export declare const positionOf: ({ headers }: Answer) => string;
/** Yields each change with a position from which none after it is missed. */
export declare function follow<Change extends {
    id: string;
}>(start: string | Promise<string>, request: (headers: Record<string, string>) => Promise<Answer<{
    changes: Change[];
}>>, onPosition?: (position: string) => unknown): AsyncGenerator<Change & {
    position: string;
}, never>;
