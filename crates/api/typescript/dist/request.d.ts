/** The settings of one request. */
export interface Options {
    headers?: HeadersInit;
    /** The time limit, instead of that of the cluster. */
    timeoutMs?: number;
    /** The time limit at each node. */
    attemptMs?: number;
    /** Ends the request with the signal's reason. A write may take effect all the same. */
    signal?: AbortSignal;
    /** The node that is asked first. */
    node?: string;
}
export interface Outgoing extends Options {
    method: string;
    /** The path with the query. */
    path: string;
    headers: Headers;
    body?: string | ArrayBuffer;
    /** Whether every number of the response is read as a `number`. */
    rounds?: boolean;
}
/** A response that has arrived completely. */
export interface Answer<Body = unknown> {
    status: number;
    headers: Headers;
    bytes: ArrayBuffer;
    /** The parsed body, if it is JSON. */
    body: Body;
    /** The address of the node that has responded. */
    node?: string;
}
/** The reason why an attempt got no response. */
export interface Failure {
    why: string;
    /** Whether the node may have received the request. */
    isSent: boolean;
}
export declare const IDEMPOTENCY_KEY = "idempotency-key";
/** Returns whether the request changes nothing. */
export declare const isRead: ({ method, path }: Outgoing) => boolean;
/** Returns whether the nodes of a region can carry the request out once, however often they get it. */
export declare const takesKey: (request: Outgoing) => boolean;
export declare function newKey(): string;
/** Returns a request that changes nothing, and succeeds only in a region that has the write with this key already. */
export declare function inquiry(write: Outgoing): Outgoing | undefined;
/** Sends a request to one node, once. */
export declare function attempt(send: typeof fetch, node: string, { method, path, headers, body, signal, rounds }: Outgoing, limitMs: number): Promise<Answer | Failure>;
