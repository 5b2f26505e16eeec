import { Bucket } from "./bucket.js";
import { Kinds } from "./kinds.js";
import { type Answer, type Options } from "./request.js";
import type { Input, Method, Output, Path, Schema } from "./routes.js";
import { type Abortable, type Fields, type Sent, Table } from "./table.js";
import { type Value } from "./values.js";
export interface Settings {
    /** The addresses of each region's nodes, the nearest region first. */
    regions: readonly (readonly string[])[];
    /** The secret of a service account, or the token of a session. */
    token?: string;
    /** The time limit of a request; 10 seconds by default. */
    timeoutMs?: number;
    /** Whether the client also uses the nodes that the cluster names, as by default. Turn it off behind a load balancer. */
    discover?: boolean;
    /** Whether the client tries until the time is over, as by default, or asks each node once at most. */
    patient?: boolean;
    /** Replaces the global `fetch`. */
    fetch?: typeof fetch;
    /** Whether times are read as a `Date` and bytes as a `Uint8Array`, and every `bigint` is written as a number. */
    typed?: boolean;
    /** The type of whole numbers from 2^53 on: `bigint` by default, or `number`, which rounds them, as in the third release. */
    largeIntegers?: "bigint" | "number";
}
interface SqlOptions extends Abortable {
    /** The values of `$1`, `$2` and so on; an array among them is for `= ANY($1)`. */
    parameters?: readonly (Value | Uint8Array | readonly Value[])[];
    timeZone?: string;
    /** The default is that of the cluster. */
    dialect?: "postgresql" | "legacy";
    /** The registered recipient for whom the result leaves: the server checks, inspects and logs the transfer. */
    recipient?: string;
}
type Rest<Given> = object extends Given ? [given?: Given] : [given: Given];
export declare class Cluster {
    #private;
    token: string | undefined;
    /** The position of this client. Every response is at least as new, in every region. */
    seen: string | undefined;
    constructor(settings: Settings);
    /** Returns a client with a position of its own. Both share what they learn of the nodes. */
    copy(): Cluster;
    /** The kinds of the fields of the tables that this client has used. */
    get kinds(): Kinds;
    /** Whether large integers are read and written as numbers. */
    get rounds(): boolean;
    /** Begins a session. `code` is the one-time code, if the user has a second factor. */
    login(login: string, password: string, code?: string): Promise<void>;
    /** Returns a tenant's table. `F` is the type of its fields. */
    table<F extends object = Fields>(tenant: string, name: string): Table<F>;
    /** Returns a tenant's bucket of recordings. */
    bucket(tenant: string, name: string): Bucket;
    tables(tenant: string): Promise<Schema<"TableList">>;
    /** Creates a table. Refused with the kind `conflict` if it exists. */
    createTable<F extends object = Fields>(tenant: string, table: Schema<"NewTable">, options?: Abortable): Promise<Table<F>>;
    /** Carries out all operations or none, and returns the result of each. */
    transact(tenant: string, operations: Schema<"OperationBody">[], options?: Abortable): Promise<Schema<"OperationResult">[]>;
    /**
     * Runs a `SELECT` over a tenant's tables, and returns its rows by column name.
     * Throws `RangeError` if they are too many, or if two columns have the same name.
     */
    sql<Row extends object = Fields>(tenant: string, sql: string, options?: SqlOptions): Promise<Row[]>;
    /** Sends a request to a route of the API, with the types of its document, and returns the body of the response. */
    request<M extends Method, P extends Path<M>>(method: M, route: P, ...[given]: Rest<Input<M, P> & Options>): Promise<Output<M, P>>;
    /** Sends a request to any path. A body becomes JSON, unless it is an `ArrayBuffer`. */
    send<Body = unknown>(method: string, path: string, sent?: Sent): Promise<Answer<Body>>;
}
/**
 * Connects as Node's environment says. `HOLDFAST_API` has the addresses of nodes, with commas inside a region and spaces
 * between regions; `HOLDFAST_TOKEN` is as for the command line. `HOLDFAST_DISCOVER=no` keeps to these addresses,
 * and `HOLDFAST_LARGE_INTEGERS` is the default of `largeIntegers`.
 */
export declare function connect(settings?: Partial<Settings>): Cluster;
export {};
