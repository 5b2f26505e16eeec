import type { Answer } from "./request.js";
import type { Schema } from "./routes.js";
type Describe = (path: string) => Promise<Answer<Schema<"TableView">>>;
/** Returns a value of a response in the type of its kind, or, with a warning, as it is if that type cannot hold it. */
export declare function read(kind: string | undefined, value: unknown): unknown;
/** The kinds of the fields of the tables that a client has used, by their paths. */
export declare class Kinds {
    #private;
    /** Whether results have the types of their kinds. */
    readonly typed: boolean;
    constructor(typed: boolean);
    forget(): void;
    /** Gives the fields of records from a response the types of their kinds, if the client is typed. */
    read(describe: Describe, path: string, records: {
        fields: object;
    }[]): Promise<void>;
    /**
     * Throws `RangeError` for a value that its field would take for another. Few values need the kinds for that.
     * A client that is not typed only warns: earlier releases wrote the value, and a program may read the same one back.
     */
    check(describe: Describe, path: string, fields: unknown): Promise<void>;
}
export {};
