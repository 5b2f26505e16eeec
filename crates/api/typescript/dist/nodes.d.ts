import type { Schema } from "./routes.js";
export interface Region {
    urls: string[];
    /** The name, once the cluster has told it. */
    name?: string;
    /** Whether the last list has none of its nodes. */
    hasLeft?: boolean;
}
export declare class Nodes {
    #private;
    /** The epoch of the last list. */
    epoch: number;
    constructor(regions: readonly (readonly string[])[]);
    get count(): number;
    /** Yields each node once, also those that are learnt meanwhile. */
    walk(first?: string): Generator<[Region, string]>;
    /** Begins the next request with the node that has responded, or with the leader that it has named. */
    prefer(region: Region, url: string, leader?: string, asked?: readonly string[]): void;
    note(url: string, hasResponded: boolean): void;
    isAlive(url: string): boolean;
    /** Takes the list that a node of `from` has sent. An address that no list has had stays: it may be a load balancer. */
    learn(from: Region, list: Schema<"NodeList">): void;
}
