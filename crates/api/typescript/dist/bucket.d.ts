import type { Schema } from "./routes.js";
import type { Abortable, Sender } from "./table.js";
/** A change of a bucket. A later `follow` from its `position` has all changes after it, and may repeat some. */
export type RecordingChange = Schema<"RecordingChange"> & {
    position: string;
};
/** A bucket. Methods throw `HoldfastError` if a request is refused. */
export declare class Bucket {
    #private;
    readonly path: string;
    constructor(cluster: Sender, tenant: string, name: string);
    /** Returns the bytes of a recording: of this version, or of the current one. */
    read(name: string, options?: Abortable & {
        version?: string;
    }): Promise<Uint8Array>;
    /** Returns the present position for `follow`. Take it before you list recordings, so that nothing is missed. */
    position(options?: Abortable): Promise<string>;
    /** Yields the changes after a position, or from this call on, as a table's `follow` does. */
    follow(position?: string, options?: Abortable & {
        onPosition?: (position: string) => unknown;
    }): AsyncGenerator<RecordingChange, never>;
}
