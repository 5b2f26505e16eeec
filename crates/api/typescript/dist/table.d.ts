import { type Many, type Report } from "./bulk.js";
import type { Kinds } from "./kinds.js";
import type { Answer, Options } from "./request.js";
import type { Schema } from "./routes.js";
import { type Filter } from "./values.js";
/** The time limit of a request that may read whole tables: enough for two nodes to try. */
export declare const SCAN: {
    timeoutMs: number;
};
export type Fields = Record<string, unknown>;
/** A record. Its `etag` changes with each write. */
export interface TableRecord<F = Fields> {
    key: string;
    fields: F;
    etag: string;
    updated_ms: number;
}
/** A page of records. It can be short or empty before the last one. */
export interface Page<F = Fields> {
    records: TableRecord<F>[];
    /** The `after` of the next page; `null` if this is the last one. */
    next: string | null;
}
export interface Change<F = Fields> {
    /** The id, the same in every region. */
    id: string;
    key: string;
    region: string;
    changed_ms: number;
    /** The fields that were written; none for a deletion. */
    changed: string[];
    /** The record when the change was delivered; `null` if it had been deleted. */
    record: TableRecord<F> | null;
    /** With a filter: false if the change has taken the record out of it. */
    matches?: boolean;
    /** With `images`: the record just before and after the change. */
    old?: TableRecord<F> | null;
    new?: TableRecord<F> | null;
    /** Whether the region cannot show the record as it was: there are no images, and `matches` is about `record`. */
    images_missing?: boolean;
    /** With `restrictions`: whether a restriction has begun or ended; absent for a write. */
    restricted?: boolean;
    /** A later `follow` from here has all changes after this one. It may repeat some. */
    position: string;
}
/** The parts of a request besides method and path. */
export interface Sent extends Options {
    query?: Record<string, unknown>;
    body?: unknown;
    /** Runs before the request is sent, and stops it with an error. */
    check?: () => Promise<unknown>;
    /** Whether later writes of this client wait for the response. */
    ahead?: boolean;
}
export interface Sender {
    readonly kinds?: Kinds;
    readonly rounds?: boolean;
    send<Body>(method: string, path: string, sent?: Sent): Promise<Answer<Body>>;
}
/** Values to write. A time may be a `Date`, a whole number a `bigint`, and bytes a `Uint8Array`. */
type Written<F> = {
    [Name in keyof F]?: F[Name] | Date | bigint | Uint8Array | null;
};
type Amounts<F> = {
    [Name in keyof F]?: number;
};
export type Abortable = Pick<Options, "signal">;
/** A write is refused with the kind `precondition-failed` unless the record has this etag, and matches this filter. */
interface Conditions extends Abortable {
    etag?: string;
    if?: Filter;
}
interface Listing extends Abortable {
    /** The fields to return; all by default. */
    fields?: string[];
    /** With `text`, whole numbers and times are texts. Otherwise a whole number beyond 2^53 is a `bigint`. */
    values?: "number" | "text";
}
interface Finding extends Listing {
    order?: string;
    prefix?: string;
    limit?: number;
}
interface Following extends Listing {
    filter?: Filter;
    images?: boolean;
    restrictions?: boolean;
    live?: boolean;
    /** Gets the position to resume from whenever the loop has handled all changes that have arrived, also while the table is quiet. */
    onPosition?: (position: string) => unknown;
}
/** A table. Methods throw `HoldfastError` if a request is refused; writes return the new etag. */
export declare class Table<F extends object = Fields> {
    #private;
    readonly path: string;
    constructor(cluster: Sender, tenant: string, name: string);
    /** Returns a record, or `null` if the table has none with this key. */
    get(key: string, options?: Listing): Promise<TableRecord<F> | null>;
    /** Returns the records that exist with these keys, 500 at most, all of one moment. */
    lookup(keys: string[], options?: Listing): Promise<Map<string, TableRecord<F>>>;
    /** Creates a record. Refused with the kind `precondition-failed` if it exists. */
    create(key: string, fields: Written<F>, options?: Abortable, ...surplus: never[]): Promise<string>;
    /** Creates a record, and returns the key that it was given. */
    insert(fields: Written<F>, options?: Abortable): Promise<string>;
    /** Gives an existing record exactly these fields. */
    replace(key: string, fields: Written<F>, when?: Conditions, ...surplus: never[]): Promise<string>;
    /** Sets some fields of an existing record, and adds to its counters. */
    update(key: string, set: Written<F>, options?: Conditions & {
        add?: Amounts<F>;
    }, ...surplus: never[]): Promise<string>;
    /** Like `update`, but creates the record if there is none. */
    upsert(key: string, set: Written<F>, options?: Abortable & {
        add?: Amounts<F>;
        if?: Filter;
    }, ...surplus: never[]): Promise<string>;
    delete(key: string, when?: Conditions, ...surplus: never[]): Promise<void>;
    /** Creates any number of records with generated keys. Throws `BulkError` unless all are written. */
    insertMany(records: Many<Written<F>>, options?: Abortable): Promise<Report>;
    /** Does as `upsert` does for each key and its fields, in order. Throws `BulkError` unless all are written. */
    upsertMany(records: Many<readonly [string, Written<F>]>, options?: Abortable): Promise<Report>;
    /** Deletes those of these records that exist. Throws `BulkError` if one stays. */
    deleteMany(keys: Many<string>, options?: Abortable): Promise<Report>;
    /** Yields the records that match, up to `limit`. A filter and an order need an index; `prefix` is that of the keys. */
    find(filter?: Filter, options?: Finding): AsyncGenerator<TableRecord<F>>;
    /** Returns a page of `find`, of up to 500 records. `after` is the `next` of the previous page. */
    page(filter?: Filter, options?: Finding & {
        after?: string | null;
    }): Promise<Page<F>>;
    /** Yields the records that match, all of one moment. It needs no index. The node keeps a snapshot until the loop ends. */
    export(filter?: Filter, options?: Listing): AsyncGenerator<TableRecord<F>>;
    count(filter?: Filter, options?: Abortable): Promise<number>;
    /** Returns the present position for `follow`. Take it before you list records, so that nothing is missed. */
    position(options?: Abortable): Promise<string>;
    /**
     * Yields the changes after a position, or from this call on, as they happen. It goes on in another region.
     * With `live`, it is refused with the kind `changes-gone` or `behind` where a copy of the records would become wrong.
     * If that is left out, the feed warns on the console, and goes on.
     */
    follow(position?: string, options?: Following): AsyncGenerator<Change<F>, never>;
    describe(): Promise<Schema<"TableView">>;
    /** Changes fields, indexes and settings. `dryRun` only lists the records in the way; with `check` they refuse it. */
    change(changes: Schema<"TableChanges">, options?: Abortable & {
        dryRun?: boolean;
        check?: boolean;
    }): Promise<Schema<"TableView">>;
    drop(options?: Abortable): Promise<void>;
}
export {};
