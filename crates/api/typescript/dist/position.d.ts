/** Returns a position with the changes of both: one of them, or several tokens that the next node will merge. */
export declare function advance(seen: string | undefined, token: string): string;
