// Access to a cluster: sessions, tables, transactions, SQL, and requests to any route.
import { Bucket } from "./bucket.js";
import { Delivery } from "./delivery.js";
import { HoldfastError } from "./errors.js";
import { Kinds, read } from "./kinds.js";
import { Nodes } from "./nodes.js";
import { advance } from "./position.js";
import { IDEMPOTENCY_KEY, isRead, newKey, takesKey } from "./request.js";
import { SCAN, Table } from "./table.js";
import { json, only, parameter, segment } from "./values.js";
const SETTINGS = ["regions", "token", "timeoutMs", "discover", "patient", "fetch", "typed", "largeIntegers"];
export class Cluster {
    token;
    /** The position of this client. Every response is at least as new, in every region. */
    seen;
    #route;
    #kinds;
    #rounds;
    /** The requests for which writes wait. */
    #ahead = new Set();
    constructor(settings) {
        // Programs pass their whole configuration.
        const unknown = Object.keys(settings).filter((name) => !SETTINGS.includes(name));
        if (unknown.length > 0)
            console.warn(`these are no settings of a client, and are ignored: ${unknown.join(", ")}`);
        const { largeIntegers = "bigint" } = only(settings, ...SETTINGS, ...unknown);
        if (!["bigint", "number"].includes(largeIntegers))
            throw new TypeError('large integers are "bigint" or "number"');
        this.#rounds = largeIntegers === "number";
        const { regions, token, timeoutMs = 10_000, discover = true, patient = true, fetch: send } = settings;
        const wrong = regions.flat().find((url) => !url.startsWith("https://") && url !== globalThis.location?.origin);
        if (wrong !== undefined) {
            throw new TypeError(`${wrong}: HTTPS is required: use an address such as https://eu-1.example.com:8443`);
        }
        this.token = token;
        this.#kinds = new Kinds(settings.typed ?? false);
        this.#route = {
            nodes: new Nodes(regions),
            fetch: send ?? ((...all) => fetch(...all)),
            discover,
            patient,
            timeoutMs,
        };
    }
    /** Returns a client with a position of its own. Both share what they learn of the nodes. */
    copy() {
        const other = new Cluster({ regions: [], token: this.token });
        other.seen = this.seen;
        other.#route = this.#route;
        other.#kinds = this.#kinds;
        other.#rounds = this.#rounds;
        return other;
    }
    /** The kinds of the fields of the tables that this client has used. */
    get kinds() {
        return this.#kinds;
    }
    /** Whether large integers are read and written as numbers. */
    get rounds() {
        return this.#rounds;
    }
    /** Begins a session. `code` is the one-time code, if the user has a second factor. */
    async login(login, password, code) {
        this.token = undefined;
        this.seen = undefined;
        this.token = (await this.request("POST", "/v1/sessions", { body: { login, password, totp: code } })).token;
    }
    /** Returns a tenant's table. `F` is the type of its fields. */
    table(tenant, name) {
        return new Table(this, tenant, name);
    }
    /** Returns a tenant's bucket of recordings. */
    bucket(tenant, name) {
        return new Bucket(this, tenant, name);
    }
    tables(tenant) {
        return this.request("GET", "/v1/tenants/{tenant}/tables", { path: { tenant } });
    }
    /** Creates a table. Refused with the kind `conflict` if it exists. */
    async createTable(tenant, table, options = {}) {
        await this.request("POST", "/v1/tenants/{tenant}/tables", {
            ...only(options, "signal"),
            path: { tenant },
            body: table,
        });
        this.#kinds.forget();
        return this.table(tenant, table.name);
    }
    /** Carries out all operations or none, and returns the result of each. */
    async transact(tenant, operations, options = {}) {
        const { signal } = only(options, "signal");
        const checkOne = ({ table, fields, set }) => table &&
            this.#kinds.check((path) => this.send("GET", path, { signal }), this.table(tenant, table).path, fields ?? set);
        const given = {
            signal,
            path: { tenant },
            body: { operations },
            check: () => Promise.all(operations.map(checkOne)),
        };
        return (await this.request("POST", "/v1/tenants/{tenant}/transactions", given)).results;
    }
    /**
     * Runs a `SELECT` over a tenant's tables, and returns its rows by column name.
     * Throws `RangeError` if they are too many, or if two columns have the same name.
     */
    async sql(tenant, sql, options) {
        const given = only(options ?? {}, "parameters", "timeZone", "dialect", "recipient", "signal");
        const { parameters = [], timeZone, dialect, recipient, signal } = given;
        if (!Array.isArray(parameters))
            throw new TypeError("`parameters` must be an array, with the value of $1 first");
        const values = parameters.length > 0 ? parameter(parameters) : undefined;
        const body = { sql, time_zone: timeZone, dialect, parameters: values };
        const headers = recipient === undefined ? undefined : { "holdfast-recipient": recipient };
        const sent = { ...SCAN, body, headers, signal };
        const { columns, rows, truncated } = (await this.send("POST", `/v1/tenants/${segment(tenant)}/sql`, sent))
            .body;
        if (truncated)
            throw new RangeError(`the result is cut after ${rows.length} rows: narrow the query, or add LIMIT`);
        const repeated = columns.find(({ name }, at) => columns.findIndex((other) => other.name === name) < at);
        if (repeated)
            throw new RangeError(`several columns are named "${repeated.name}": give each its own name with AS`);
        const cell = (kind, value) => (this.#kinds.typed ? read(kind, value) : value);
        return rows.map((row) => Object.fromEntries(columns.map(({ name, kind }, at) => [name, cell(kind, row[at])])));
    }
    /** Sends a request to a route of the API, with the types of its document, and returns the body of the response. */
    async request(method, route, ...[given]) {
        const { path, ...sent } = (given ?? {});
        const filled = route.replace(/{(\w+)}/g, (_, name) => segment(path?.[name]));
        return (await this.send(method, filled, sent)).body;
    }
    /** Sends a request to any path. A body becomes JSON, unless it is an `ArrayBuffer`. */
    async send(method, path, sent = {}) {
        only(sent, "query", "body", "headers", "timeoutMs", "attemptMs", "signal", "node", "check", "ahead");
        // Before anything waits, because the caller may change its values afterwards.
        const request = this.#prepare(method, path, sent);
        if (sent.check)
            await sent.check();
        if (this.#ahead.size > 0 && !isRead(request))
            await Promise.allSettled(this.#ahead);
        const delivery = new Delivery(this.#route, request).run();
        if (sent.ahead)
            this.#ahead.add(delivery);
        const answer = await delivery.finally(() => this.#ahead.delete(delivery));
        const token = answer.headers.get("holdfast-session");
        if (token)
            this.seen = advance(this.seen, token);
        if (answer.status >= 400)
            throw new HoldfastError(answer.status, answer.body);
        if (answer.status === 202)
            warnIfUnconfirmed(answer.body ?? {});
        return answer;
    }
    #prepare(method, path, { query = {}, body, ...options }) {
        const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null);
        const search = new URLSearchParams(given.map(([name, value]) => [name, value instanceof Date ? value.toISOString() : String(value)])).toString();
        const headers = new Headers(options.headers);
        const rounds = this.#rounds;
        const content = body === undefined || body instanceof ArrayBuffer ? body : json(body, this.#kinds.typed, rounds);
        const request = { ...options, method, path: search ? `${path}?${search}` : path, headers, body: content, rounds };
        const defaults = {
            authorization: this.token && `Bearer ${this.token.trim()}`,
            "holdfast-session": this.seen,
            "content-type": typeof content === "string" && "application/json",
            [IDEMPOTENCY_KEY]: takesKey(request) && newKey(),
        };
        for (const [name, value] of Object.entries(defaults))
            if (value && !headers.has(name))
                headers.set(name, value);
        return request;
    }
}
/** The change has happened: after an error, a program would repeat it. */
function warnIfUnconfirmed({ durable, fields, name, pending_regions, }) {
    if (durable === "locally")
        console.warn("no other region has confirmed a write: it would be lost with its region");
    if (fields && pending_regions?.length)
        console.warn(`the change of the table ${name} does not hold yet in ${pending_regions.join(", ")}`);
}
/**
 * Connects as Node's environment says. `HOLDFAST_API` has the addresses of nodes, with commas inside a region and spaces
 * between regions; `HOLDFAST_TOKEN` is as for the command line. `HOLDFAST_DISCOVER=no` keeps to these addresses,
 * and `HOLDFAST_LARGE_INTEGERS` is the default of `largeIntegers`.
 */
export function connect(settings = {}) {
    const { env = {} } = globalThis.process ?? {};
    const regions = only(settings, ...Object.keys(settings)).regions ??
        env.HOLDFAST_API?.match(/\S+/g)?.map((region) => region.split(","));
    if (!regions) {
        throw new TypeError("HOLDFAST_API is not set: set it to node addresses, such as https://eu-1.example.com:8443");
    }
    const largeIntegers = (env.HOLDFAST_LARGE_INTEGERS || undefined);
    const usual = { token: env.HOLDFAST_TOKEN, discover: env.HOLDFAST_DISCOVER !== "no", largeIntegers };
    return new Cluster({ ...usual, ...settings, regions });
}
