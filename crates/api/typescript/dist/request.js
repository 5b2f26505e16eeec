// A request, and one attempt of it at one node.
import { json, parse } from "./values.js";
export const IDEMPOTENCY_KEY = "idempotency-key";
const QUERY = /^\/v1\/tenants\/[^/]+\/(sql|tables\/[^/]+\/lookup)(\?|$)/;
const WRITE = /^(\/v1\/tenants\/[^/]+)\/(?:transactions|tables\/([^/]+)\/records)(?:[/?]|$)/;
/** The causes with which Node says that there was no connection. Browsers name none. */
const UNCONNECTED = /^(connect|getaddrinfo) |UND_ERR_CONNECT_TIMEOUT|before secure TLS connection/;
const UNTRUSTED = /CERT|UNABLE_TO_VERIFY/;
/** Returns whether the request changes nothing. */
export const isRead = ({ method, path }) => method === "GET" || method === "HEAD" || QUERY.test(path);
/** Returns whether the nodes of a region can carry the request out once, however often they get it. */
export const takesKey = (request) => !isRead(request) && (WRITE.test(request.path) || request.path.split("?")[0] === "/v1/events");
export function newKey() {
    // Node 18 has no global `crypto`. A key has to be unique among those of its user, not secret.
    const part = () => Math.random().toString(36).slice(2);
    return globalThis.crypto?.randomUUID?.() ?? `${Date.now().toString(36)}-${part()}${part()}${part()}`;
}
/** Returns a request that changes nothing, and succeeds only in a region that has the write with this key already. */
export function inquiry(write) {
    const [, tenant, named] = WRITE.exec(write.path) ?? [];
    const text = typeof write.body === "object" ? new TextDecoder().decode(write.body) : write.body;
    const table = tenant && (named ?? JSON.parse(text ?? "{}").operations?.[0]?.table);
    if (!table)
        return undefined;
    const headers = new Headers({ "content-type": "application/json" });
    for (const name of ["authorization", IDEMPOTENCY_KEY])
        headers.set(name, write.headers.get(name) ?? "");
    const body = json({ operations: [{ op: "check", table, key: "-", if_match: "-" }] });
    return { method: "POST", path: `${tenant}/transactions`, headers, body, signal: write.signal };
}
/** Sends a request to one node, once. */
export async function attempt(send, node, { method, path, headers, body, signal, rounds }, limitMs) {
    signal?.throwIfAborted();
    const control = new AbortController();
    const abort = () => control.abort();
    const timer = setTimeout(abort, limitMs);
    signal?.addEventListener("abort", abort);
    try {
        const response = await send(node + path, { method, headers, body, signal: control.signal, redirect: "error" });
        const bytes = await response.arrayBuffer();
        const isJson = bytes.byteLength > 0 && /^application\/(\w+\+)?json/.test(response.headers.get("content-type") ?? "");
        const parsed = isJson ? (rounds ? JSON.parse : parse)(new TextDecoder().decode(bytes)) : undefined;
        return { status: response.status, headers: response.headers, bytes, body: parsed, node };
    }
    catch (error) {
        signal?.throwIfAborted();
        return control.signal.aborted ? { why: `${node}: no response in time`, isSent: true } : failure(node, error);
    }
    finally {
        clearTimeout(timer);
        signal?.removeEventListener("abort", abort);
    }
}
function failure(node, error) {
    const outer = error.cause ?? error;
    // A name with several addresses has an error for each.
    const { code = "", message = "" } = outer.errors?.[0] ?? outer;
    if (UNTRUSTED.test(code)) {
        return { why: `${node}: ${message}: set NODE_EXTRA_CA_CERTS to the cluster's ca.pem`, isSent: false };
    }
    return { why: `${node}: ${message}`, isSent: !UNCONNECTED.test(`${message} ${code}`) };
}
