export type Many<Item> = Iterable<Item> | AsyncIterable<Item>;
/** A record that was not written. `index` is its place in the input, from 0. */
export interface Refusal {
    index: number;
    key?: string;
    reason: string;
}
/** The result of a bulk write. */
export interface Report {
    /** The keys of the records that were written or deleted, in the order of the input. */
    keys: string[];
    refused: Refusal[];
    /** The number of records at the beginning of the input that are dealt with. */
    done: number;
}
/** A bulk write has refused records, or has stopped early; then `cause` says why. */
export declare class BulkError extends Error {
    readonly name = "BulkError";
    readonly report: Report;
    constructor(message: string, report: Report, options?: ErrorOptions);
}
/** An operation of a transaction, in JSON. */
export interface Operation {
    key?: string;
    text: string;
}
type Send = (operations: string[]) => Promise<{
    key?: string | null;
}[]>;
/** Writes all items in their order. `prepare` throws `TypeError` or `RangeError` for one that cannot be sent. */
export declare function writeAll<Item>(items: Many<Item>, prepare: (item: Item) => Promise<Operation>, send: Send): Promise<Report>;
export {};
